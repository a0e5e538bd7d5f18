"""``wal.Batcher`` with signal handlers, logging handlers and the garbage collector."""

import contextvars
import gc
import itertools
import logging
import os
import sys
import threading
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from unittest.mock import patch

import pytest

import wal
from support.batchers import REGISTRY, Put, Threads, batcher_threads, in_thread, outcome
from support.interrupts import Interrupt, interrupt
from support.logs import HANG
from support.processes import in_child
from support.races import just_before
from support.waiting import wait_until
from wal._batching import writer
from wal._runtime import calls

sweep = pytest.mark.slow(everywhere=True)


@pytest.fixture(autouse=True)
def _short_sleeps(monkeypatch):
    monkeypatch.setattr(writer, "MAX_SLEEP_S", 0.002)


def at_each_place(handler, call, prepare=lambda: None):
    """Make a call once for each place where a signal could interrupt it. Yield its outcome."""

    def run(signal):
        with signal:
            return call()

    for number in itertools.count(1):
        prepare()
        result = outcome(in_thread(run, signal := Interrupt(number, handler)))
        if signal.missed:
            assert number > 5
            return
        yield result


def renew(threads):
    threads.close().result(HANG)
    threads.batcher = wal.Batcher(threads.log)


@sweep
def test_ctrl_c_anywhere_in_save_stops_nothing_and_saves_nothing_twice(threads):
    keys = map(str, itertools.count())
    for result in at_each_place(interrupt, lambda: threads.batcher.save(Put(next(keys)))):
        assert result is KeyboardInterrupt
        index = outcome(threads.save(Put(key := next(keys))))
        assert threads.log.entry(index).key == key
    assert len(set(threads.keys())) == len(threads.keys())


def test_callers_that_ctrl_c_has_removed_from_a_batch_keep_no_other_waiting(opened, monkeypatch):
    def save_until_queued():
        def handler():
            if threads.waiting() > before:
                raise KeyboardInterrupt
            signal.number += 1

        before = threads.waiting()
        with Interrupt(1, handler) as signal:
            threads.batcher.save(Put("interrupted"))

    applied = []
    threads = opened(Threads, on_saved=applied.append)
    monkeypatch.setattr(writer, "MAX_SLEEP_S", 2 * HANG)  # only being woken ends a wait
    with threads.one_batch([]):
        assert [outcome(in_thread(save_until_queued)) for _ in range(3)] == [KeyboardInterrupt] * 3
        futures = [threads.save(Put(key)) for key in "ab"]
        wait_until(lambda: threads.waiting() == 5, pause_s=0.001)
    assert sorted(map(outcome, futures)) == [5, 6]
    assert applied == threads.log.entries()


@sweep
def test_after_ctrl_c_anywhere_in_close_a_save_is_answered_and_close_can_be_repeated(threads):
    for result in at_each_place(interrupt, lambda: threads.batcher.close(), lambda: renew(threads)):
        assert result is KeyboardInterrupt
        assert outcome(threads.save(Put("a"))) in (wal.WALClosedError, threads.log.last_index)
        threads.close().result(HANG)
        assert batcher_threads() == []


@sweep
def test_a_signal_handler_can_save_anywhere_in_save(threads):
    def handler():
        inner.append(threads.batcher.save(Put("inner")))

    inner = []
    outer = [*at_each_place(handler, lambda: threads.batcher.save(Put("outer")))]
    saved = threads.keys()
    assert [saved[index - 1] for index in inner + outer] == ["inner"] * len(outer) + ["outer"] * len(outer)
    assert len({*inner, *outer}) == len(saved) - 1  # the last call was not interrupted


@sweep
def test_a_signal_handler_can_close_anywhere_in_save(threads):
    def handler():
        threads.batcher.close()
        after_close[:] = threads.log.last_index, batcher_threads()

    def prepare():
        renew(threads)
        before[:] = [threads.log.last_index]

    before, after_close, results = [], [], set()
    for result in at_each_place(handler, lambda: threads.batcher.save(Put("a")), prepare):
        assert after_close == [before[0] if result is wal.WALClosedError else result, []]
        results.add(result is wal.WALClosedError)
    assert results == {True, False}


@sweep
def test_a_signal_handler_can_close_anywhere_in_close(threads):
    def close():
        threads.batcher.close()
        return batcher_threads()

    assert not any(at_each_place(close, close, lambda: renew(threads)))


@sweep
def test_a_signal_handler_that_interrupts_a_call_of_the_log_does_not_wait_for_it(threads):
    def handler():
        with suppress(RuntimeError):
            indexes.append(threads.batcher.save(Put("inner")))
        threads.batcher.close()

    indexes = []
    results = [*at_each_place(handler, lambda: threads.log.save(None, [Put("outer")]), lambda: renew(threads))]
    assert {*map(type, results)} == {range}
    assert 0 < len(indexes) == threads.keys().count("inner") < len(results)


def test_a_signal_handler_that_has_interrupted_a_client_library_releases_its_lock(threads, monkeypatch):
    def request():
        with lock:
            pass

    def handler():
        with lock:
            index = threads.batcher.save(Put("a"))
            threads.batcher.close()
            return index

    lock, threads.gate.hook = threading.RLock(), request
    monkeypatch.setattr(calls, "client_locks", [lock])
    assert outcome(in_thread(handler)) == 1


def test_on_saved_can_close_but_not_save(opened):
    def apply(put):
        with pytest.raises(RuntimeError, match="on_saved"):
            threads.batcher.save(Put("nested"))
        threads.batcher.close()

    threads = opened(Threads, on_saved=apply)
    assert [outcome(threads.save(Put(key))) for key in "ab"] == [1, wal.WALClosedError]


def test_an_exit_in_on_saved_stops_the_log(opened):
    threads = opened(Threads, on_saved=sys.exit)
    assert ([outcome(threads.save(Put(key))) for key in "ab"], threads.keys()) == ([wal.WALFailedError] * 2, ["a"])


def test_the_thread_lacks_the_context_of_its_creator_even_where_threads_inherit_one(opened, monkeypatch):
    def start_with_context(thread, start=threading.Thread.start):
        thread.run = partial(contextvars.copy_context().run, thread.run)
        start(thread)

    def create():
        tenant.set("creator")
        return opened(Threads, on_saved=lambda put: seen.append(tenant.get(None)))

    seen, tenant = [], contextvars.ContextVar("tenant")
    monkeypatch.setattr(threading.Thread, "start", start_with_context)
    assert (outcome(contextvars.Context().run(create).save(Put("a"))), seen) == (1, [None])


def test_an_observer_can_close(threads):
    with threads.one_batch(map(Put, "ab")) as futures:
        threads.gate.hook = threads.batcher.close
    assert [*map(outcome, futures), outcome(threads.save(Put("late")))] == [2, 3, wal.WALClosedError]
    wait_until(lambda: not batcher_threads(), pause_s=0.001)


def test_a_del_in_the_batchers_own_thread_can_close_but_not_save(threads, monkeypatch):
    class Service:
        def __del__(self):
            try:
                threads.batcher.save(Put("nested"))
            except RuntimeError:
                threads.batcher.close()

    def save_after_collecting(*arguments):
        Service()
        return save(*arguments)

    save = writer._save
    monkeypatch.setattr(writer, "_save", save_after_collecting)
    assert [outcome(threads.save(Put(key))) for key in "ab"] == [1, wal.WALClosedError]


def test_a_logging_handler_that_saves_does_not_wait_for_itself(threads):
    class Audit(logging.Handler):
        def emit(self, record):
            try:
                seen.append(threads.batcher.save(Put(record.getMessage())))
            except RuntimeError:
                seen.append(record.wal_event)

    seen, logger, handler = [], logging.getLogger("wal"), Audit()
    threads.gate.hook = lambda: 1 / 0  # the log logs this in each save
    logger.addHandler(handler)
    try:
        in_thread(logger.warning, "hello").result(HANG)
    finally:
        logger.removeHandler(handler)
        threads.gate.hook = lambda: None
    assert (seen, threads.keys()) == (["observer_failed", 1], ["hello"])


def test_an_exit_in_marshal_fails_only_its_own_call(memory):
    @dataclass
    class Exiting(wal.Entry):
        def marshal(self):
            return super().marshal() if self.data else sys.exit()

    with wal.WAL.create(memory, registry=wal.RecordRegistry(entry=Exiting)) as log, wal.Batcher(log) as batcher:
        assert [outcome(in_thread(batcher.save, Exiting(wal.NEXT, data))) for data in (b"", b"a")] == [SystemExit, 1]


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_dropped_service_that_observes_its_own_log_leaves_no_thread(location):
    class Service(wal.Observer):
        def __init__(self):
            self.batcher = wal.Batcher(wal.open_storage(location, registry=REGISTRY, observer=self)[0])

    assert Service().batcher.save(Put("a")) == 1
    wait_until(lambda: gc.collect() >= 0 and not batcher_threads(), pause_s=0.001)


def test_a_save_does_not_wait_for_a_thread_that_is_gone(threads, monkeypatch, caplog):
    own = threads.batcher._writer
    assert not hasattr(os, "fork") or in_child(lambda: own.is_gone) == "True"
    with patch("sys.is_finalizing", lambda: True):
        assert own.is_gone and own.thread.daemon
    own.log_records.append(logging.makeLogRecord({"msg": "left by an interrupted caller", "levelno": logging.ERROR}))
    just_before(monkeypatch, own, "save", lambda: (threads.batcher.close(), seen.extend(caplog.messages)))
    just_before(monkeypatch, own.thread, "join", lambda: seen.append("joined"))
    seen = []
    assert (outcome(threads.save(Put("a"))), seen) == (wal.WALClosedError, ["joined", "left by an interrupted caller"])


def test_the_callers_of_a_batch_are_woken_without_any_timeout(threads, monkeypatch):
    monkeypatch.setattr(writer, "MAX_SLEEP_S", 2 * HANG)
    monkeypatch.setattr(writer, "MAX_WAKING_S", 2 * HANG)
    with threads.one_batch(map(Put, "abc")) as futures:
        pass
    assert [*map(outcome, futures)] == [2, 3, 4]
