"""A signal handler closes a log while its thread has the lock that gRPC shares between all requests."""

import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest

import wal
from support.logs import HANG
from wal.stores import EtcdStore

WRITERS = {
    "log": (wal.open, lambda log: log.append(b"one")),
    "queue": (wal.Queue, lambda queue: queue.put(b"one")),
    "storage": (lambda store: wal.open_storage(store)[0], lambda log: log.save_entry([wal.Entry(wal.NEXT)])),
    "machine": (lambda store: wal.StateMachine(store, list.append, [], codec=wal.JSON(int)), lambda log: log.update(1)),
}


@contextmanager
def signal_in_next_request(handler, start_writer):
    """Interrupt this thread's next request, once a writer is waiting for a lock that stands for gRPC's."""
    lock, is_waiting, send = threading.RLock(), threading.Event(), EtcdStore._send

    def send_with_lock(*arguments):
        if threading.current_thread() is not threading.main_thread():
            is_waiting.set()
            assert lock.acquire(timeout=HANG), "close() waits for this thread"
            lock.release()
        elif not is_waiting.is_set():
            with lock:
                start_writer()
                assert is_waiting.wait(HANG)
                signal.raise_signal(signal.SIGTERM)
        return send(*arguments)

    before = signal.signal(signal.SIGTERM, lambda *_: handler())
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(EtcdStore, "_send", send_with_lock)
            yield
    finally:
        signal.signal(signal.SIGTERM, before)


@pytest.mark.parametrize("exits", [False, True], ids=["returns", "exits"])
@pytest.mark.parametrize("kind", WRITERS)
def test_a_close_during_a_request_completes_the_save_of_another_thread(etcd, kind, exits):
    open_log, write = WRITERS[kind]
    writing = []

    def handler():
        log.close()
        if exits:
            sys.exit()

    name = f"signalled-{kind}-{exits}"
    with open_log(etcd.store(name)) as log, closing(etcd.store(name)) as store, ThreadPoolExecutor(1) as pool:
        with signal_in_next_request(handler, lambda: writing.append(pool.submit(write, log))):
            if exits:
                with pytest.raises(SystemExit):
                    store.series("log").read(1)
            else:
                assert store.series("log").read(1)
            writing[0].result(HANG)
        with pytest.raises(wal.WALClosedError):
            write(log)
