"""What ``wal.Batcher`` and ``wal.aio.Batcher`` have in common."""

import asyncio
import contextvars
import copy
import gc
import logging
import traceback
import weakref
from collections import Counter
from dataclasses import dataclass

import pytest

import wal
from support.batchers import REGISTRY, Put, Threads, batcher_threads, in_thread, outcome
from support.faults import FaultyFileSystem
from support.logs import HANG
from support.processes import in_child
from support.waiting import wait_until
from wal._core.save import marshal


@dataclass
class Raw(wal.LogEntry):
    """Its ``marshal`` raises the exception that it has in place of a key."""

    key: object
    index: int = wal.NEXT

    def marshal(self):
        if isinstance(self.key, BaseException):
            raise self.key
        return f"{self.index} {self.key}".encode()

    @classmethod
    def unmarshal(cls, data):
        index, key = data.decode().split(" ")
        return cls(key, int(index))


def test_waiting_entries_share_a_save_and_each_caller_gets_its_index(callers):
    entries = [*map(Put, "abc")]
    with callers.one_batch(entries) as futures:
        assert not any(future.done() for future in futures)
    assert [*map(outcome, futures)] == [entry.index for entry in entries] == [2, 3, 4]
    assert (callers.gate.sizes, callers.keys()) == ([1, 3], ["first", "a", "b", "c"])
    assert callers.blocking.state == wal.CommitState()


def test_no_call_returns_before_its_entry_is_durable(opened, cls, kind, location):
    class Disk(FaultyFileSystem):
        def fdatasync(self, fd):
            hold()

    def hold(*_):
        if is_armed:
            holds.append(None)
            wait_until(lambda: not is_armed, pause_s=0.001)

    is_armed, holds = False, []
    callers = opened(cls) if kind == "store" else opened(cls, fs=Disk())
    if kind == "store":
        location.before = hold
    is_armed = True
    future = callers.save(Put("a"))
    wait_until(lambda: holds, pause_s=0.001)
    was_done, is_armed = future.done(), False
    assert (was_done, outcome(future)) == (False, 1)


def test_concurrent_and_direct_saves_each_get_the_index_of_their_entry(callers):
    batched, direct = {}, {}
    for key in map(str, range(60)):
        if int(key) % 4:
            batched[key] = callers.save(Put(key))
        else:
            direct[key] = in_thread(callers.blocking.save, None, [Put(key)])
    indexes = {key: outcome(each) for key, each in batched.items()}
    indexes |= {key: outcome(each).start for key, each in direct.items()}
    assert sorted((index, key) for key, index in indexes.items()) == [*enumerate(callers.keys(), 1)]


def test_an_invalid_entry_fails_only_its_own_call(callers):
    with callers.one_batch([Put(7), Put("a"), Put("b"), wal.Entry(wal.NEXT), Put("x" * 1000), Put("c")]) as futures:
        pass
    assert [*map(outcome, futures)] == [wal.RecordTypeError, 2, 3, wal.RecordTypeError, wal.EntryTooLargeError, 4]
    assert callers.keys() == ["first", "a", "b", "c"]
    assert callers.gate.sizes == [1, 3]  # the parts share one sync


@pytest.mark.parametrize("error", [OSError(5, "I/O"), wal.WALClosedError("another log"), StopIteration()], ids=repr)
def test_any_error_from_marshal_fails_only_its_own_call(opened, cls, error):
    callers = opened(cls, wal.RecordRegistry(entry=Raw))
    with callers.one_batch([Raw("a"), Raw(error), Raw("b")]) as futures:
        pass
    raised = futures.pop(1).exception(HANG)
    assert error in (raised, raised.__cause__)
    assert ([*map(outcome, futures)], callers.keys()) == ([2, 3], ["first", "a", "b"])


@pytest.mark.parametrize("kind", ["wal"])
def test_an_invalid_entry_does_not_make_a_batch_be_encoded_many_times(opened, cls):
    class Counted(Raw):
        def marshal(self):
            calls[self.key] += 1
            return super().marshal()

    calls, callers = Counter(), opened(cls, wal.RecordRegistry(entry=Counted))
    with callers.one_batch([*map(Counted, map(str, range(32))), Counted(ValueError())]) as futures:
        pass
    assert [*map(outcome, futures)] == [*range(2, 34), ValueError]
    assert max(calls.values()) <= 3 * calls["first"]


def test_marshal_sees_no_context_variable_of_another_caller(opened, cls):
    class Labeled(Raw):
        def marshal(self):
            seen.add(tenant.get(None))
            return super().marshal()

    def save_as(name):
        tenant.set(name)
        return callers.save(Labeled(name))

    seen, tenant = set(), contextvars.ContextVar("tenant")
    callers = opened(cls, wal.RecordRegistry(entry=Labeled))
    futures = [contextvars.Context().run(save_as, name) for name in "abc"]
    assert (sorted(map(outcome, futures)), seen) == ([1, 2, 3], {None})


def test_anything_but_one_entry_with_next_is_refused_at_once(callers):
    with callers.one_batch([]):
        assert outcome(callers.save(Put("mine", index=1))) is wal.IndexOrderError
        for wrong in [Put("a")], None, b"bytes", wal.CommitState(1):
            assert outcome(callers.save(wrong)) is wal.RecordTypeError
    assert callers.keys() == ["first"]


def test_an_entry_that_gets_an_index_while_it_waits_replaces_nothing(callers):
    with callers.one_batch([entry := Put("a"), Put("b")]) as futures:
        entry.index = 1
    assert ([*map(outcome, futures)], callers.keys()) == ([wal.IndexOrderError, 2], ["first", "b"])


def test_a_batch_that_is_too_large_is_split(opened, cls, kind, location, monkeypatch):
    if kind == "store":
        location.max_bytes = 50_000
    callers, large = opened(cls), [letter * 20_000 for letter in "abcdef"]
    if kind != "store":
        monkeypatch.setattr(marshal, "MAX_SAVE_ENTRIES", 2)
    with callers.one_batch(map(Put, large)) as futures:
        pass
    assert ([*map(outcome, futures)], callers.keys()) == ([2, 3, 4, 5, 6, 7], ["first", *large])


def test_a_failure_of_the_log_reaches_every_caller_and_is_not_retried(opened, cls, kind, location):
    def refuse(request, _):
        if request == "create":
            attempts.append(request)
            raise wal.StoreRefusedError("full")

    fs, attempts = FaultyFileSystem(), []
    callers = opened(cls) if kind == "store" else opened(cls, fs=fs)
    with callers.one_batch(map(Put, "abc")) as futures:
        if kind == "store":
            location.before = refuse
        else:
            fs.fail(["fsync", "fdatasync"])
    assert [*map(outcome, futures), outcome(callers.save(Put("later")))] == [wal.WALFailedError] * 4
    if kind != "store":
        attempts = [call for call in fs.trace[fs.failed[0] :] if "sync" in call]
    assert len(attempts) == 1


@pytest.mark.parametrize("kind", ["wal"])
def test_each_caller_of_a_failed_batch_gets_an_error_of_its_own(opened, cls):
    callers = opened(cls, fs=(fs := FaultyFileSystem()))
    with callers.one_batch(map(Put, "abc")) as futures:
        fs.fail(["fsync", "fdatasync"])
    errors = [future.exception(HANG) for future in futures]
    assert len({*map(id, errors)}) == 3
    assert len({(str(error), len(traceback.extract_tb(error.__traceback__))) for error in errors}) == 1
    assert all(isinstance(error.__cause__, OSError) for error in errors)


@pytest.mark.parametrize("kind", ["store"])
def test_a_takeover_reaches_every_caller(callers, location):
    with callers.one_batch(map(Put, "abc")) as futures:
        wal.open_storage(location, registry=REGISTRY)[0].close()
    assert [*map(outcome, futures)] == [wal.FencedError] * 3


def test_an_exception_after_the_write_saves_nothing_twice(callers):
    class Exit(BaseException):
        """The log ignores only an ``Exception`` from an observer."""

        __reduce_ex__ = __reduce__ = None  # it cannot be copied

    def hook():
        if callers.gate.sizes == [1, 3]:
            raise Exit

    callers.gate.hook = hook
    with callers.one_batch(map(Put, "abc")) as futures:
        pass
    assert [*map(outcome, futures), outcome(callers.save(Put("d")))] == [Exit, Exit, Exit, 5]
    assert callers.keys() == ["first", "a", "b", "c", "d"]


def test_close_completes_what_waits_refuses_the_rest_and_leaves_the_log_open(callers):
    with callers.one_batch(map(Put, "ab")) as futures:
        closers = callers.close(), callers.close()
        wait_until(callers.is_closing, pause_s=0.001)
        assert outcome(callers.save(Put("late"))) is wal.WALClosedError
        assert not any(each.done() for each in closers)
    closers[0].result(HANG)
    assert (callers.keys(), batcher_threads()) == (["first", "a", "b"], [])
    assert [*map(outcome, [*futures, *closers])] == [2, 3, None, None]
    assert callers.blocking.save(None, [Put("direct")]) == range(4, 5)


def test_a_close_among_saves_leaves_exactly_the_acknowledged_entries(callers):
    futures = {}
    for key in map(str, range(40)):
        futures[key] = callers.save(Put(key))
        if key == "20":
            callers.close()
    saved = [(outcome(each), key) for key, each in futures.items() if outcome(each) is not wal.WALClosedError]
    assert sorted(saved) == [*enumerate(callers.keys(), 1)]


def test_closing_the_log_first_fails_the_calls_that_wait_and_later_ones(callers):
    with callers.one_batch(map(Put, "ab")) as futures:
        closing = callers.start(callers.log.close)
        wait_until(callers.is_log_closing, pause_s=0.001)
    closing.result(HANG)
    assert [*map(outcome, futures), outcome(callers.save(Put("later")))] == [wal.WALClosedError] * 3


def test_an_observer_that_saves_gets_an_error(callers):
    def hook():
        try:
            callers.batcher.save(Put("nested"))
        except RuntimeError as error:
            errors.append(str(error))

    errors, callers.gate.hook = [], hook
    assert outcome(callers.save(Put("a"))) == 1
    assert outcome(in_thread(callers.blocking.save, None, [Put("b")])) == range(2, 3)
    callers.gate.hook = lambda: None
    assert (["an observer" in error for error in errors], callers.keys()) == ([True, True], ["a", "b"])


def test_what_the_library_logs_during_a_batch_reaches_the_handlers(callers, caplog):
    callers.gate.hook = lambda: 1 / 0
    with caplog.at_level(logging.ERROR, "wal"):
        assert outcome(callers.save(Put("a"))) == 1
    callers.gate.hook = lambda: None
    assert [record.wal_event for record in caplog.records] == ["observer_failed"]


@pytest.mark.one_quick_case
@pytest.mark.posix("fork")
def test_a_forked_child_is_refused_and_can_close(callers):
    def call(method, *arguments):
        return method(*arguments) if isinstance(callers, Threads) else asyncio.run(method(*arguments))

    with callers.one_batch([Put("a")]) as futures:
        assert in_child(lambda: call(callers.batcher.save, Put("child"))) == "WALClosedError"
        assert in_child(lambda: call(callers.batcher.close)) == "None"
    assert (outcome(futures[0]), callers.keys()) == (2, ["first", "a"])


def test_a_dropped_batcher_is_collected_and_leaves_no_thread(callers):
    dropped = type(callers.batcher)(callers.log)
    callers.close().result(HANG)
    assert outcome(callers.start(dropped.save, Put("a"))) == 1
    assert outcome(callers.start(dropped.save, Put(7))) is wal.RecordTypeError
    reference = weakref.ref(dropped)
    del dropped
    wait_until(lambda: gc.collect() >= 0 and reference() is None and not batcher_threads(), pause_s=0.001)


def test_a_batcher_cannot_be_copied(callers):
    with pytest.raises(TypeError, match="cannot be pickled or copied"):
        copy.copy(callers.batcher)


def test_the_wrong_kind_of_log_is_a_type_error(memory):
    async def main():
        async with wal.aio.AsyncWAL.create(memory / "records") as log, wal.aio.open(memory / "values") as values:
            for wrong in values, values.log, wal.MemoryStorage(), "path", (log.log, None):
                for cls in wal.Batcher, wal.aio.Batcher:
                    with pytest.raises(TypeError, match=r"Batcher needs .* or the storage from .*open_storage, not"):
                        cls(wrong)
            with pytest.raises(TypeError, match=r"use wal\.aio\.Batcher"):
                wal.Batcher(log)
            with pytest.raises(TypeError, match=r"use wal\.Batcher"):
                wal.aio.Batcher(log.log)

    asyncio.run(main())
