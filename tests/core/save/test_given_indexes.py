"""A saved entry has its index. It keeps ``NEXT`` if its call fails, or if saving it again could do harm."""

import asyncio
import copy
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress
from contextvars import copy_context
from dataclasses import dataclass, field
from functools import partial
from types import SimpleNamespace

import attrs
import pydantic
import pytest

import wal
from support.batchers import Gate
from support.either_api import done, entered
from support.entry_classes import ENTRY_CLASSES, FrozenWithMarshal, Plain, Validated, Wrapper
from support.failing_disk import FAILED_SYNC, FailingDisk
from support.failing_store import FailingStore
from support.interrupts import Interrupt, interrupt, time_out_in_handler
from support.logs import HANG, HeldDisk
from support.tasks import in_sync, run
from support.unsynced import UNSYNCED
from wal import NEXT
from wal.stores import MemoryStore


@dataclass(frozen=True)
class Put(wal.JSONRecord, wal.LogEntry):
    data: bytes = b""
    index: int = NEXT


REGISTRY = wal.RecordRegistry(entry=Put)
SIMULATED = FailingDisk.top / "log"
LOG_CALLS = ["save", "save_entry", "iterator", "submit", "batcher"]
CALLS = [*LOG_CALLS, "update", "transact"]
EITHER_API = pytest.mark.parametrize("api", [wal, wal.aio], ids=["blocking", "asyncio"])


def count(total, entry):
    if entry.data == b"refused":
        raise ValueError("refused")
    return total + 1


def update_all(tx, entries):
    return [tx.update(entry) for entry in entries]


def indexes_of(entries):
    return [entry.index for entry in entries]


@asynccontextmanager
async def opened(api, call, location, cls=Put, **options):
    """Yield an object with the ``log``, and with two coroutine functions: ``save(entries)`` and ``read()``."""

    async def save(entries):
        match call:
            case "save":
                return [*await done(log.save(None, entries))]
            case "save_entry":
                return [*await done(log.save_entry(tuple(entries)))]
            case "iterator":
                return [*await done(log.save(None, iter(entries)))]
            case "submit":
                pending = log.submit(None, entries)
                await done(pending.wait() if api is wal else pending)
                return [*pending.indexes]
            case "transact":
                return await done(log.transact(update_all, entries))
        return [await done((log.update if call == "update" else batcher.save)(entry)) for entry in entries]

    async def read():
        if call in LOG_CALLS:
            return await done(log.entries())
        return [event for _, event in log.events()] if api is wal else [event async for _, event in log.events()]

    options["registry"] = wal.RecordRegistry(entry=cls)
    async with AsyncExitStack() as stack:
        if call in LOG_CALLS:
            log, _ = await done(api.open_storage(location, **options))
        else:
            log = await done(api.StateMachine(location, count, 0, state_codec=wal.JSON(int), **options))
        await stack.enter_async_context(entered(log))
        if call == "batcher":
            batcher = await stack.enter_async_context(entered(api.Batcher(log)))
        yield SimpleNamespace(log=log, save=save, read=read)


async def check_indexes(subject, cls):
    entries = [cls(index=NEXT, data=b"same") for _ in range(4)]
    assert await subject.save(entries[:1]) + await subject.save(entries[1:]) == indexes_of(entries) == [1, 2, 3, 4]
    assert {type(entry.index) for entry in entries} == {int}
    assert entries == await subject.read()


# ------------------------------------------------------------------------------------------------ getting an index


@pytest.mark.one_quick_case
@EITHER_API
@pytest.mark.parametrize("cls", ENTRY_CLASSES)
def test_an_entry_of_any_class_gets_its_index_from_every_call(api, cls):
    async def main():
        for call in CALLS:
            async with opened(api, call, MemoryStore(), cls) as subject:
                await check_indexes(subject, cls)

    run(main)


@pytest.mark.one_quick_case
@EITHER_API
@pytest.mark.parametrize("call", CALLS)
def test_a_saved_entry_is_refused_and_the_advised_copy_is_saved(backend, api, call):
    async def main():
        async with opened(api, call, backend()) as subject:
            await check_indexes(subject, Put)
            await subject.save([entry := Put(b"again")])
            for entries in [entry], [entry, entry], [entry, Put()]:
                with pytest.raises(wal.IndexOrderError, match=r"make a new one.*copy\.replace\(entry, index=wal\.NEXT"):
                    await subject.save(entries)
            assert await subject.save([copy.replace(entry, index=wal.NEXT)]) == [6]
            assert (await subject.read())[4:] == [entry, Put(b"again", 6)]

    run(main)


@pytest.mark.parametrize("cls", [cls for cls in ENTRY_CLASSES if not issubclass(cls, Plain)])
@pytest.mark.parametrize("length", [0, 5])
def test_a_second_log_refuses_a_saved_entry_and_takes_the_advised_copy(cls, length):
    def new(number):
        return [cls(index=NEXT, data=b"data") for _ in range(number)]

    registry = wal.RecordRegistry(entry=cls)
    first, second = (wal.open_storage(MemoryStore(), registry=registry)[0] for _ in range(2))
    with first, second:
        first.save(None, [*new(2), entry := new(1)[0]])
        second.save(None, new(length))
        with pytest.raises(wal.IndexOrderError, match=r"copy\.replace"):
            second.save(None, [entry])
        assert [*second.save(None, [copy.replace(entry, index=wal.NEXT)])] == [length + 1]
    assert entry.index == 3


def test_the_entries_of_a_union_get_their_indexes_without_running_their_checks_again(path):
    checked = []

    @attrs.define
    class Counted(wal.JSONRecord, wal.LogEntry):
        index: int = attrs.field(default=NEXT, validator=lambda entry, *_: checked.append(entry))

    class Model(pydantic.BaseModel, wal.JSONRecord, wal.LogEntry, frozen=True):
        index: int = NEXT

    entries = [cls() for cls in (Put, Counted, Model)] + [Put(), Model()]
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Put | Counted | Model)) as log:
        log.save(None, entries)
        assert entries == log.entries()
    assert sum(entry is entries[1] for entry in checked) == 1


@pytest.mark.parametrize("error", [ValueError, StopIteration])
def test_a_setter_that_refuses_the_index_fails_no_durable_save(path, error):
    class Sealed(Wrapper):
        @Wrapper.index.setter
        def index(self, index):
            if self is entries[0]:
                raise error
            self.message["index"] = index

    entries = [Sealed(NEXT, b"one"), Sealed(NEXT, b"two")]
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Sealed)) as log:
        assert log.save(None, entries) == range(1, 3)
    assert indexes_of(entries) == [NEXT, 2]


@EITHER_API
def test_submit_gives_the_index_at_once_and_a_failed_write_does_not_take_it_back(api):
    async def main():
        async with opened(api, "submit", SIMULATED, fs=(disk := FailingDisk())) as subject:
            disk.arm(FAILED_SYNC)
            pending = subject.log.submit(None, [entry := Put()])
            assert entry.index == 1
            with pytest.raises(wal.WALFailedError):
                await done(pending.wait() if api is wal else pending)
            assert entry.index == 1

    run(main)


def test_entries_behind_a_truncation_get_the_indexes_that_follow_it(backend):
    async def main():
        async with opened(wal.aio, "save", backend()) as subject:
            log, entries = subject.log, [Put(b"a"), Put(b"b"), Put(b"c")]
            await log.save(None, [Put(b"dropped")])
            calls = log.truncate_after(0), log.save(None, entries[:2]), log.submit(None, entries[2:])
            assert indexes_of(entries) == [NEXT, NEXT, 3]
            await asyncio.gather(*calls)
            assert entries == await subject.read()

    run(main)


def test_threads_each_find_their_own_index(backend):
    def save(number):
        entries = [Put(b"%d" % number) for _ in range(1 + number % 3)]
        calls[number % len(calls)](entries)
        return entries

    storage, _ = wal.open_storage(backend(), registry=REGISTRY)
    with storage, wal.Batcher(storage) as batcher, ThreadPoolExecutor(8) as pool:
        calls = [
            storage.save_entry,
            lambda entries: storage.save_entry(iter(entries)),  # renumbered if another thread takes its indexes
            lambda entries: storage.submit(None, entries).wait(),
            lambda entries: [*map(batcher.save, entries)],
        ]
        saved = [entry for entries in pool.map(save, range(120), timeout=HANG) for entry in entries]
        assert sorted(saved, key=lambda entry: entry.index) == storage.entries()


def test_threads_that_share_an_entry_are_saved_or_refused_and_replace_nothing(path):
    def save(entries):
        with suppress(wal.IndexOrderError):
            return zip(log.save(None, entries), entries, strict=True)
        return ()

    saves = [[Put(b"%d" % number), Put()] for number in range(40)]
    with wal.WAL.create(path, registry=REGISTRY, fs=UNSYNCED) as log, ThreadPoolExecutor(4) as pool:
        results = pool.map(save, [entries for entries in saves for _ in range(4)], timeout=HANG)
        acknowledged = sorted((index, entry.data) for result in results for index, entry in result)
        assert acknowledged == [(entry.index, entry.data) for entry in log.entries()]
        assert all(log.entry(entry.index) == entry for entries in saves for entry in entries)


# ------------------------------------------------------------------------------------------------------ keeping NEXT


@EITHER_API
@pytest.mark.parametrize("cls", [Put, Validated, Wrapper])
def test_an_object_that_is_twice_in_a_save_keeps_next(api, cls):
    async def main():
        for call in "save", "iterator", "submit":
            async with opened(api, call, MemoryStore(), cls) as subject:
                twice, first, last = (cls(index=NEXT, data=b"equal") for _ in range(3))
                assert await subject.save([first, twice, twice, last]) == [1, 2, 3, 4]
                assert indexes_of([first, twice, last]) == [1, NEXT, 4]
                assert await subject.save([twice]) == [twice.index] == [5]

    run(main)


@EITHER_API
@pytest.mark.parametrize("call", LOG_CALLS)
def test_an_entry_keeps_next_if_saving_it_again_would_replace_history(backend, api, call):
    async def main():
        async with opened(api, call, backend(), replace=True) as subject:
            entries = [Put(b"a"), Put(b"b")]
            assert await subject.save(entries) + await subject.save(entries[:1]) == [1, 2, 3]
            assert indexes_of(entries) == [NEXT, NEXT]

    run(main)


def test_an_entry_keeps_next_in_a_memory_storage():
    memory, entry = wal.MemoryStorage(registry=REGISTRY), Put()
    assert [*memory.append([entry]), *memory.append([entry]), entry.index] == [1, 2, NEXT]


@pytest.mark.one_quick_case
@EITHER_API
@pytest.mark.parametrize("call", CALLS)
def test_a_rejected_entry_keeps_next_and_can_be_corrected(backend, api, call):
    @dataclass
    class Mutable(wal.JSONRecord, wal.LogEntry):
        data: bytes
        index: int = NEXT

    async def main():
        async with opened(api, call, backend(), Mutable) as subject:
            entries = [Mutable(b"valid"), Mutable(7)][call in ("batcher", "update") :]
            with pytest.raises(wal.RecordTypeError):
                await subject.save(entries)
            assert all(entry.index is NEXT for entry in entries)
            entries[-1].data = b"corrected"
            await subject.save(entries)
            assert entries == await subject.read()

    run(main)


class DeniedStore(FailingStore):
    is_denying = False

    def before(self, request, number):
        if self.is_denying and request == "create":
            raise wal.StoreRefusedError("access denied")


@pytest.mark.one_quick_case
@EITHER_API
@pytest.mark.parametrize("in_store", [False, True])
@pytest.mark.parametrize("call", [call for call in CALLS if call != "submit"])
def test_after_a_failed_write_the_same_entries_can_be_saved_in_the_reopened_log(api, call, in_store):
    async def main():
        store, disk, entries = DeniedStore(), FailingDisk(), [Put(b"a"), Put(b"b")]
        place = {"location": store} if in_store else {"location": SIMULATED, "fs": disk}
        async with opened(api, call, **place) as subject:
            store.is_denying = True
            disk.arm(FAILED_SYNC)
            with pytest.raises(wal.WALFailedError):
                await subject.save(entries)
            assert indexes_of(entries) == [NEXT, NEXT]
        store.is_denying = False
        async with opened(api, call, **place) as subject:
            assert await subject.save(entries) == indexes_of(entries)

    run(main)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("call", ["save", "iterator", "batcher", "update", "transact"])
@pytest.mark.parametrize("steps", [None, 0, 1, 2, 3], ids="after {} steps".format)
def test_a_cancelled_call_leaves_next_except_in_a_transaction(path, call, steps):
    """The task is cancelled during the sync, or in one of the steps of the event loop that deliver its result."""

    async def main():
        (disk := HeldDisk()).go_on.set()
        async with opened(wal.aio, call, path, fs=disk, observer=(gate := Gate())) as subject:
            disk.go_on.clear()
            disk.begun.clear()
            gate.is_reached.clear()
            task = asyncio.create_task(subject.save([entry := Put()]))
            await in_sync(disk)
            if steps is not None:
                disk.go_on.set()
                while not gate.is_reached.is_set():
                    await asyncio.sleep(0)
                for _ in range(steps):
                    await asyncio.sleep(0)
            task.cancel()
            disk.go_on.set()
            await asyncio.wait([task])
            assert await subject.save([Put()]) == [2]
            assert entry.index == (NEXT if task.cancelled() and call != "transact" else 1)

    run(main)


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize(
    ("cls", "handler"), [(Put, interrupt), (Wrapper, time_out_in_handler)], ids=["Ctrl-C", "timeout"]
)
@pytest.mark.parametrize("call", ["save", "submit", "batcher", "update", "transact"])
def test_a_call_that_is_interrupted_anywhere_leaves_next_in_all_its_entries(cls, handler, call):
    def attempt(number):
        options = {"registry": wal.RecordRegistry(entry=cls), "fs": FailingDisk()}
        with ExitStack() as stack:
            if call in LOG_CALLS:
                log = stack.enter_context(wal.WAL.create(SIMULATED, **options))
                log.save(None, [cls(index=NEXT, data=b"first")])
            else:
                log = stack.enter_context(wal.StateMachine(SIMULATED, count, 0, state_codec=wal.JSON(int), **options))
                log.update(cls(index=NEXT, data=b"first"))
            entries = [cls(index=NEXT, data=b"") for _ in range(1 if call in ("batcher", "update") else 2)]
            match call:
                case "save" | "submit":
                    save = partial(getattr(log, call), None, entries)
                case "batcher":
                    save = partial(stack.enter_context(wal.Batcher(log)).save, *entries)
                case "update":
                    save = partial(log.update, *entries)
                case "transact":
                    save = partial(log.transact, update_all, entries)
            try:
                with (signal := Interrupt(number, handler)):
                    copy_context().run(save)
            except KeyboardInterrupt, TimeoutError, wal.WALError:  # the interrupt may be the cause of another error
                assert all(entry.index is NEXT for entry in entries), signal.places[number - 1]
            else:
                assert indexes_of(entries) == [2, 3][: len(entries)]
        return signal

    attempt(0)  # fills the caches
    for number in attempt(0).different:
        attempt(number)


# ------------------------------------------------------------------------------------------------------ transactions


@EITHER_API
def test_an_event_has_its_index_at_once_and_is_refused_a_second_time_in_its_transaction(backend, api):
    def refer(tx):
        tx.update(first := Put())
        with pytest.raises(wal.IndexOrderError, match="make a new one"):
            tx.update(first)
        tx.update(Put(b"answers %d" % first.index))

    async def main():
        async with opened(api, "transact", backend()) as subject:
            await done(subject.log.transact(refer))
            assert await subject.read() == [Put(b"", 1), Put(b"answers 1", 2)]

    run(main)


def give_up(tx, entries):
    update_all(tx, entries)
    raise ValueError("given up")


def be_refused(tx, entries):
    update_all(tx, [*entries, type(entries[0])(index=NEXT, data=b"refused")])


def ignore_refusal(tx, entries):
    with suppress(ValueError):
        be_refused(tx, entries)


def give_up_after_threads(tx, entries):
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(tx.update, entries))
    raise ValueError("given up")


@pytest.mark.one_quick_case
@EITHER_API
@pytest.mark.parametrize("cls", [Put, Validated, Wrapper, FrozenWithMarshal])
def test_the_events_of_a_failed_transaction_can_be_passed_again(backend, api, cls):
    async def main():
        async with opened(api, "transact", backend(), cls) as subject:
            entries = [cls(index=NEXT, data=b"a"), cls(index=NEXT, data=b"b")]
            for fail in give_up, be_refused, ignore_refusal, give_up_after_threads:
                with pytest.raises(ValueError, match=r"given up|refused"):
                    await done(subject.log.transact(fail, entries))
                assert all(entry.index is NEXT for entry in entries)
            await subject.save([cls(index=NEXT, data=b"other")])
            assert await subject.save(entries) == indexes_of(entries) == [2, 3]

    run(main)


@EITHER_API
def test_a_failed_transaction_takes_no_index_from_an_entry_that_was_saved_earlier(backend, api):
    async def main():
        async with opened(api, "transact", backend()) as subject:
            await subject.save([saved := Put()])
            with pytest.raises(wal.IndexOrderError):
                await subject.save([new := Put(), saved])
            assert indexes_of([saved, new]) == [1, NEXT]

    run(main)


def test_the_events_of_a_cancelled_transaction_get_next_back_if_its_write_fails():
    async def main():
        async with opened(wal.aio, "transact", SIMULATED, fs=(disk := FailingDisk())) as subject:
            disk.arm(FAILED_SYNC)
            task = asyncio.create_task(subject.log.transact(update_all, [entry := Put()]))
            task.cancel()
            assert entry.index == 1
            with pytest.raises(wal.WALFailedError):
                await subject.log.sync()
            assert entry.index is NEXT

    run(main)


def test_the_advice_for_a_reused_entry_works_if_its_index_is_no_argument(path):
    @dataclass
    class Ping(wal.JSONRecord, wal.LogEntry):
        host: str
        index: int = field(default=wal.NEXT, init=False)

    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Ping)) as log:
        log.save(None, [entry := Ping("a")])
        with pytest.raises(wal.IndexOrderError, match=r"copy\.replace\(entry\) if the index has init=False"):
            log.save(None, [entry])
        assert log.save(None, [copy.replace(entry)]) == range(2, 3)
