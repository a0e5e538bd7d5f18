"""A state in memory behind either batcher."""

import contextvars
import gc
import threading
import weakref
from dataclasses import dataclass, field
from functools import partial

import pytest

import wal
from support.batchers import REGISTRY, Put, Threads, batcher_threads, in_thread, outcome
from support.faults import FaultyFileSystem
from support.logs import HANG
from support.waiting import wait_until
from wal._disk.files import OPERATING_SYSTEM
from wal._segments.directory.high_water import FAILED, read_live


class State:
    """Collects the entries that it is called with, after passing each to ``hook``."""

    def __init__(self):
        self.entries = []
        self.hook = lambda entry: None

    def __call__(self, entry):
        self.hook(entry)
        self.entries.append(entry)

    def keys(self):
        return [put.key for put in self.entries]

    def fail_at(self, key, error):
        def hook(put):
            if put.key == key:
                raise error

        self.hook = hook


@pytest.fixture
def state():
    return State()


@pytest.fixture
def callers(opened, cls, state):
    return opened(cls, on_saved=state)


def recover(callers, location, registry=REGISTRY):
    callers.start(callers.log.close).result(HANG)
    storage, recovered = wal.open_storage(location, registry=registry)
    storage.close()
    return recovered


def test_each_valid_entry_is_passed_once_in_the_order_of_the_log(callers, state):
    with callers.one_batch([Put("a"), Put(7), Put("b"), Put("c")]) as futures:
        assert state.entries == []
    assert [*map(outcome, futures)] == [2, wal.RecordTypeError, 3, 4]
    assert state.entries == [Put("first", 1), Put("a", 2), Put("b", 3), Put("c", 4)]


@dataclass
class Order(wal.JSONRecord, wal.LogEntry):
    name: str
    items: list[float] = field(default_factory=list)
    index: int = wal.NEXT


@pytest.mark.parametrize("is_packed", [False, True])
def test_entries_are_what_replay_gives_and_share_nothing_with_their_callers(opened, cls, state, location, is_packed):
    registry, items = wal.RecordRegistry(entry=Order), [1]
    callers = opened(cls, registry, on_saved=state, packed=is_packed)
    with callers.one_batch([Order("a", items), Order("b", items)]) as futures:
        pass
    assert [*map(outcome, futures), outcome(callers.save(Order("alone", items)))] == [2, 3, 4]
    items.clear()
    assert repr(state.entries) == repr(recover(callers, location, registry).entries)
    assert repr(state.entries[1].items) == "[1.0]"


@pytest.mark.parametrize("is_packed", [False, True])
def test_entries_of_the_default_class_are_passed_too(opened, cls, state, is_packed):
    callers = opened(cls, None, on_saved=state, packed=is_packed)
    futures = [callers.save(wal.Entry(wal.NEXT, b"data")) for _ in range(5)]
    assert sorted(map(outcome, futures)) == [1, 2, 3, 4, 5]
    assert state.entries == [wal.Entry(index, b"data") for index in range(1, 6)]


def test_neither_save_nor_close_returns_before_the_function(callers, state):
    def hook(put):
        seen.append((callers.blocking.last_index >= put.index, any(each.done() for each in calls)))

    seen, state.hook = [], hook
    with callers.one_batch(map(Put, "ab")) as futures:
        calls = [futures[1], callers.close()]
        wait_until(callers.is_closing, pause_s=0.001)
    calls[1].result(HANG)
    assert seen == [(True, False)] * 3


def test_entries_whose_sync_has_failed_are_not_passed(opened, cls, kind, location, state):
    fs = FaultyFileSystem()
    callers = opened(cls, on_saved=state) if kind == "store" else opened(cls, on_saved=state, fs=fs)
    with callers.one_batch(map(Put, "ab")) as futures:
        if kind == "store":
            wal.open_storage(location, registry=REGISTRY)[0].close()
        else:
            fs.fail(["fsync", "fdatasync"])
    assert {*map(outcome, futures)} == {wal.FencedError if kind == "store" else wal.WALFailedError}
    assert state.keys() == ["first"]


def test_it_runs_in_one_thread_without_the_callers_context_and_can_call_the_log(callers, state):
    def hook(put):
        callers.blocking.save_state(wal.CommitState(put.index))
        seen.add((threading.current_thread(), tenant.get(None), callers.blocking.entry(put.index) == put))

    def save_as(name):
        tenant.set(name)
        return callers.save(Put(name))

    async def current_thread():
        return threading.current_thread()

    seen, tenant, state.hook = set(), contextvars.ContextVar("tenant"), hook
    futures = [contextvars.Context().run(save_as, name) for name in "abc"]
    assert sorted(map(outcome, futures)) == [1, 2, 3]
    thread = batcher_threads()[0] if isinstance(callers, Threads) else outcome(callers.start(current_thread))
    assert (seen, callers.blocking.state) == ({(thread, None, True)}, wal.CommitState(3))


@pytest.mark.one_quick_case
@pytest.mark.parametrize("error", [KeyError("b"), StopIteration(), GeneratorExit()], ids=repr)
def test_an_exception_stops_the_log_and_the_entry_is_replayed(callers, state, location, error, caplog):
    state.fail_at("b", error)
    with callers.one_batch([Put("a"), Put("b"), Put(7), Put("c")]) as futures:
        pass
    assert [outcome(futures.pop(2)), outcome(futures.pop(0))] == [wal.RecordTypeError, 2]
    assert callers.gate.failures == [error]
    futures.append(callers.save(Put("later")))
    futures.append(in_thread(callers.blocking.save_snap, wal.SnapshotMarker(2)))
    for future in futures:
        with pytest.raises(wal.WALFailedError, match=r"for entry 3\. That entry is saved.* will be replayed") as raised:
            future.result(HANG)
        assert raised.value.__cause__ is error
    assert state.keys() == ["first", "a"]
    assert [record.wal_event for record in caplog.records if record.levelname == "ERROR"] == ["failed"]
    assert [put.key for put in recover(callers, location).entries] == ["first", "a", "b", "c"]


@pytest.mark.parametrize("kind", ["wal"])
def test_a_write_in_progress_neither_delays_the_stop_nor_hides_it_from_monitoring(callers, state, path, monkeypatch):
    def slow_sync(fd):
        is_syncing.set()
        assert may_continue.wait(HANG)

    def hook(put):
        monkeypatch.setitem(vars(OPERATING_SYSTEM), "fdatasync", slow_sync)
        writes.append(in_thread(callers.blocking.save_state, wal.CommitState(1)))
        assert is_syncing.wait(HANG)
        raise KeyError

    is_syncing, may_continue = threading.Event(), threading.Event()
    writes, state.hook = [], hook
    saving = callers.save(Put("a"))
    wait_until(lambda: repr(callers.blocking).endswith("failed>"), pause_s=0.001)
    if not isinstance(callers, Threads):
        callers.loop.call_soon_threadsafe(callers.batcher._advance)  # as the timer does
    assert outcome(callers.save(None)) is wal.RecordTypeError  # the event loop is still running
    assert (callers.gate.failures, saving.done()) == ([], False)
    may_continue.set()
    assert [outcome(saving), outcome(writes[0])] == [wal.WALFailedError, None]
    assert read_live(path).flags & FAILED


def test_an_exception_after_the_log_was_closed_reaches_its_caller(callers, state):
    def hook(put):
        wait_until(lambda: callers.blocking.closed and not callers.blocking._commits.threads_in_call, pause_s=0.001)
        raise error

    error, state.hook = KeyError(), hook
    callers.gate.is_open.clear()
    saving = callers.save(Put("a"))
    assert callers.gate.is_reached.wait(HANG)
    closing = callers.start(callers.log.close)
    wait_until(callers.is_log_closing, pause_s=0.001)
    callers.gate.is_open.set()
    assert (outcome(saving), callers.gate.failures) == (wal.WALFailedError, [error])
    assert outcome(closing) is None


def save_through_another_batcher(log):
    with wal.Batcher(log) as batcher:
        batcher.save(Put("other"))


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("interfere", "index"),
    [
        pytest.param(lambda log: log.save(None, [Put("direct")]), 4, id="save"),
        pytest.param(save_through_another_batcher, 4, id="batcher"),
        pytest.param(lambda log: log.truncate_after(1), 2, id="truncation"),
        pytest.param(lambda log: log.reset(9), 9, id="reset"),
    ],
)
def test_an_unexpected_index_stops_the_log(callers, state, interfere, index):
    assert [outcome(callers.save(Put(key))) for key in "ab"] == [1, 2]
    interfere(callers.blocking)
    for call in lambda: callers.save(Put("c")).result(HANG), callers.blocking.sync:
        with pytest.raises(wal.WALFailedError, match=f"needs entry 3, but the batcher got index {index}"):
            call()
    assert (state.keys(), len(callers.gate.failures)) == (["a", "b"], 1)


def test_a_batcher_starts_after_the_entries_that_were_submitted_before_it(opened, cls, state):
    callers = opened(cls)
    callers.close().result(HANG)
    callers.blocking.save(None, [Put("saved")])
    callers.blocking.submit(None, [Put("submitted")])
    callers.batcher = type(callers.batcher)(callers.log, on_saved=state)
    assert (outcome(callers.save(Put("a"))), state.entries) == (3, [Put("a", 3)])


@dataclass
class Keys(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    keys: list[str] = field(default_factory=list)


@pytest.mark.parametrize("kind", ["storage", "store"])
def test_hard_states_and_snapshots_among_saves_recover_each_entry_once(opened, cls, state, location):
    registry = wal.RecordRegistry(entry=Put, snapshot=Keys)
    callers, futures = opened(cls, registry, on_saved=state), {}
    for round in range(4):
        futures |= {key: callers.save(Put(key)) for key in (f"{round}.{number}" for number in range(8))}
        futures[f"{round}.0"].result(HANG)
        keys = state.keys()
        callers.blocking.save_state(wal.CommitState(len(keys)))
        callers.blocking.save_snap(snapshot := Keys(len(keys), keys))
        callers.blocking.release(snapshot)
    acknowledged = sorted(futures, key=lambda key: futures[key].result(HANG))
    recovered = recover(callers, location, registry)
    assert recovered.marker.keys + [put.key for put in recovered.entries] == acknowledged == state.keys()


async def apply_async(entry):
    pass


def test_what_is_not_an_ordinary_function_is_a_type_error(callers):
    def generate(entry):
        yield

    async def generate_async(entry):
        yield

    for wrong in apply_async, partial(apply_async), generate, generate_async, {}, False:
        with pytest.raises(TypeError, match="on_saved must be an ordinary function"):
            type(callers.batcher)(callers.log, on_saved=wrong)


def test_only_a_result_that_is_a_coroutine_counts_as_raising(opened, cls):
    callers = opened(cls, on_saved=lambda put: apply_async(put) if put.key == "b" else put)
    assert [outcome(callers.save(Put(key))) for key in "abc"] == [1, wal.WALFailedError, wal.WALFailedError]
    assert [*map(type, callers.gate.failures)] == [TypeError]


def test_a_dropped_service_is_collected_although_its_function_refers_to_the_batcher(callers):
    callers.close().result(HANG)
    service = State()
    service.batcher = type(callers.batcher)(callers.log, on_saved=service)
    assert outcome(callers.start(service.batcher.save, Put("a"))) == 1
    reference = weakref.ref(service)
    del service
    wait_until(lambda: gc.collect() >= 0 and reference() is None and not batcher_threads(), pause_s=0.001)
