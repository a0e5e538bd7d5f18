"""A signal handler closes a log while its thread has the lock that gRPC shares between all requests."""

import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext

import pytest

import wal
from support.logs import HANG
from wal._runtime.calls import client_locks
from wal.stores import EtcdStore

WRITERS = {
    "log": (wal.open, lambda log: log.append(b"one")),
    "queue": (wal.Queue, lambda queue: queue.put(b"one")),
    "storage": (lambda store: wal.open_storage(store)[0], lambda log: log.save_entry([wal.Entry(wal.NEXT)])),
    "machine": (lambda store: wal.StateMachine(store, list.append, [], codec=wal.JSON(int)), lambda log: log.update(1)),
}


@pytest.mark.parametrize("exits", [False, True], ids=["returns", "exits"])
@pytest.mark.parametrize("kind", WRITERS)
def test_close_completes_the_save_of_another_thread_before_it_returns(etcd, monkeypatch, kind, exits):
    from grpc._observability import _plugin_lock as lock

    open_log, write = WRITERS[kind]
    is_waiting, send = threading.Event(), EtcdStore._send

    def send_or_fail(*arguments):
        is_waiting.set()
        assert lock.acquire(timeout=HANG), "close() waits for this thread"
        lock.release()
        return send(*arguments)

    def handler(*_):
        log.close()
        writing.result(HANG)  # here, since a handler may end the process next
        with pytest.raises(wal.WALClosedError):
            write(log)
        if exits:
            sys.exit()

    name = f"signalled-{kind}-{exits}"
    before = signal.signal(signal.SIGTERM, handler)
    try:
        with open_log(etcd.store(name)) as log, ThreadPoolExecutor(1) as pool:
            monkeypatch.setattr(EtcdStore, "_send", send_or_fail)
            with pytest.raises(SystemExit) if exits else nullcontext(), lock, lock:  # it is reentrant
                writing = pool.submit(write, log)
                assert is_waiting.wait(HANG)
                signal.raise_signal(signal.SIGTERM)
                with closing(etcd.store(name)) as store:
                    assert store.series("log").read(1)  # the interrupted thread can still make requests
    finally:
        signal.signal(signal.SIGTERM, before)


def test_the_installed_grpcio_still_has_its_reentrant_lock():
    """Without it, ``close`` in a signal handler can deadlock. Find out which lock grpcio takes in each call now."""
    pytest.importorskip("grpc")
    from grpc._observability import _plugin_lock as lock

    assert lock in client_locks
