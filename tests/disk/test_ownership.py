"""No object closes or uses a descriptor that it does not own after a copy, a pickle or a fork."""

import asyncio
import copy
import gc
import inspect
import pickle
from contextlib import AsyncExitStack, aclosing, closing, suppress
from itertools import count

import pytest

import wal
from support.logs import open_descriptors
from support.processes import in_child
from wal._disk.files import CREATE, OPERATING_SYSTEM, File
from wal._disk.watch import Watch

# Each scenario is an async generator. It yields its object, and on every step proves that the object still works.


def value(index):
    return b"value %d" % index


def entry(index):
    return wal.Entry(index, value(index))


async def file(path):
    with File(OPERATING_SYSTEM, path, CREATE) as opened:
        for index in count(1):
            opened.write(value(index), 0)
            assert opened.read(0, 99) == value(index)
            yield opened


async def watch(path):
    path.mkdir()
    with closing(Watch(path)) as opened:
        while True:
            assert not opened.wait(0)
            opened.notify()
            yield opened
            assert opened.wait(0)


async def record_log(path):
    with wal.WAL.create(path) as opened:
        for index in count(1):
            opened.save(None, [entry(index)])
            assert opened.entry(index) == wal.WALReader(path).entry(index) == entry(index)
            with pytest.raises(wal.WALLockedError):
                wal.read_wal(path)
            yield opened


async def record_reader(path):
    with wal.WAL.create(path) as writer:
        reader = wal.WALReader(path)
        for index in count(1):
            writer.save(None, [entry(index)])
            assert reader.entry(index) == entry(index)
            yield reader


async def follower(path):
    with wal.WAL.create(path) as writer, wal.WALReader(path).follow(1, 10) as records:
        for index in count(1):
            writer.save(None, [entry(index)])
            assert next(found.value for found in records if found.type is wal.RecordType.ENTRY) == entry(index)
            yield records


async def storage(location):
    with wal.open_storage(location)[0] as opened:
        for index in count(1):
            opened.save(None, [entry(index)])
            assert opened.entry(index) == entry(index)
            yield opened


async def remote_reader(path):
    with (
        wal.open_storage(path.as_uri())[0] as writer,
        closing(wal.RemoteReader(wal.stores.DirectoryStore(path))) as reader,
    ):
        for index in count(1):
            writer.save(None, [entry(index)])
            assert reader.read_all().entries[-1] == entry(index)
            yield reader


async def log(location):
    with wal.open(location) as opened:
        for index in count(1):
            assert opened.append(value(index)) == index
            with wal.open(location, "r") as reader:
                assert opened[index] == reader[index] == value(index)
            yield opened


async def log_reader(location):
    with wal.open(location) as writer, wal.open(location, "r") as reader:
        for index in count(1):
            writer.append(value(index))
            assert reader[index] == value(index)
            yield reader


async def log_follower(path):
    with wal.open(path) as writer, closing(writer.follow(1, timeout_s=10)) as values:
        for index in count(1):
            writer.append(value(index))
            assert next(values) == (index, value(index))
            yield values


async def consumer(location):
    with wal.open(location) as writer, wal.consumer(location, "name") as opened:
        for index in count(1):
            writer.append(value(index))
            assert opened.poll(timeout_s=10) == [(index, value(index))]
            opened.commit(index)
            if not isinstance(location, str):
                with pytest.raises(wal.WALLockedError):
                    wal.consumer(location, "name")
            yield opened


async def queue(location):
    with wal.Queue(location) as opened:
        for index in count(1):
            opened.put(value(index))
            with opened.take(10) as job:
                assert job == value(index)
            yield opened


def add(total, event):
    return total + len(event)


async def state_machine(location):
    with wal.StateMachine(location, add, 0) as machine:
        for index in count(1):
            machine.update(b"x")
            assert machine.state == index
            yield machine


async def state_reader(location):
    with wal.StateMachine(location, add, 0) as machine, wal.StateReader(location, add, 0, version=0) as reader:
        for index in count(1):
            machine.update(b"x")
            assert reader.peek(int) == index
            yield reader


async def replicator(path):
    url = path.with_name("replica").as_uri()
    with wal.open(path) as writer, wal.Replicator(path, url) as opened:
        for index in count(1):
            writer.append(value(index))
            opened.sync()
            wal.restore(url, restored := path.with_name(f"restored-{index}"))
            with wal.open(restored, "r") as reader:
                assert reader[index] == value(index)
            yield opened


async def directory_store(path):
    with closing(wal.stores.DirectoryStore(path)) as store, wal.open(store) as writer:
        for index in count(1):
            assert writer[writer.append(value(index))] == value(index)
            yield store


async def async_record_log(path):
    async with await wal.aio.AsyncWAL.create(path) as opened:
        for index in count(1):
            await opened.save(None, [entry(index)])
            assert wal.WALReader(path).entry(index) == entry(index)
            yield opened


async def async_storage(location):
    async with (await wal.aio.open_storage(location))[0] as opened:
        for index in count(1):
            assert await opened.save(None, [entry(index)]) == range(index, index + 1)
            yield opened


async def batcher(path):
    with wal.WAL.create(path) as writer, wal.Batcher(writer) as opened:
        for index in count(1):
            assert opened.save(wal.Entry(wal.NEXT)) == index
            yield opened


async def async_batcher(path):
    async with await wal.aio.AsyncWAL.create(path) as writer, wal.aio.Batcher(writer) as opened:
        for index in count(1):
            assert await opened.save(wal.Entry(wal.NEXT)) == index
            yield opened


async def async_follower(path):
    with wal.WAL.create(path) as writer:
        async with wal.aio.follow(wal.WALReader(path), 1) as records:
            for index in count(1):
                writer.save(None, [entry(index)])
                while (found := await anext(records)).type is not wal.RecordType.ENTRY:
                    pass
                assert found.value == entry(index)
                yield records


async def async_log(location):
    async with wal.aio.open(location) as opened:
        for index in count(1):
            assert await opened.append(value(index)) == index
            yield opened


async def async_log_reader(path):
    async with wal.aio.open(path) as writer, wal.aio.open(path, "r") as reader:
        for index in count(1):
            await writer.append(value(index))
            assert [found async for found in reader][-1] == (index, value(index))
            yield reader


async def async_consumer(path):
    async with wal.aio.open(path) as writer, wal.aio.consumer(path, "name") as opened:
        for index in count(1):
            await writer.append(value(index))
            assert await opened.poll(timeout_s=10) == [(index, value(index))]
            await opened.commit(index)
            yield opened


async def async_queue(path):
    async with wal.aio.Queue(path) as opened:
        for index in count(1):
            await opened.put(value(index))
            async with opened.take(10) as job:
                assert job == value(index)
            yield opened


async def async_state_machine(location):
    def apply(found, entry):
        found.append(entry.index)

    async with wal.aio.StateMachine(location, apply, [], registry=wal.RecordRegistry()) as opened:
        for index in count(1):
            assert await opened.update(wal.Entry(wal.NEXT, value(index))) == index == opened.state[-1]
            yield opened


SCENARIOS = {name: function for name, function in list(globals().items()) if inspect.isasyncgenfunction(function)}
SCENARIOS |= {
    f"{name} in a store": lambda path, function=function: function(path.as_uri())
    for name, function in SCENARIOS.items()
    if "location" in inspect.signature(function).parameters
}
COPYABLE = wal.LogReader, wal.WALReader, wal.stores.DirectoryStore
"""A copy of these opens its own descriptors."""


def duplicate(held):
    for function in copy.copy, copy.deepcopy, lambda held: pickle.loads(pickle.dumps(held)):
        with suppress(TypeError) if type(held) in COPYABLE else pytest.raises(TypeError, match="pickle"):
            function(held)


def close_in_child(held):
    def close():
        with suppress(wal.WALClosedError, RuntimeError):  # it belongs to the parent, or to its event loop
            if inspect.iscoroutine(result := getattr(held, "close", getattr(held, "aclose", list))()):
                asyncio.run(result)
        getattr(held, "__del__", list)()

    assert in_child(close) == "None"


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    "disturb",
    [duplicate, pytest.param(close_in_child, marks=[pytest.mark.posix("fork"), pytest.mark.slow(everywhere=True)])],
)
@pytest.mark.parametrize("name", SCENARIOS)
def test_an_object_keeps_its_descriptors(name, disturb, memory):
    async def run():
        async with AsyncExitStack() as stack:
            steps = SCENARIOS[name](memory / "log")
            stack.push_async_callback(steps.aclose)
            disturb(held := await anext(steps))
            gc.collect(1)
            # These reuse any descriptor that was wrongly closed.
            bystanders = [stack.enter_context(File(OPERATING_SYSTEM, memory / str(n), CREATE)) for n in range(16)]
            await anext(steps)
            await steps.aclose()
            assert [bystander.size() for bystander in bystanders] == [0] * 16
        return held

    before = open_descriptors()
    held = asyncio.run(run())
    assert set(open_descriptors()) <= set(before), f"{held!r} is closed, but still has descriptors"


@pytest.mark.slow(everywhere=True)
@pytest.mark.posix("fork")
@pytest.mark.parametrize("name", SCENARIOS)
def test_a_forked_child_keeps_no_descriptor_whose_number_a_daemon_could_reuse(name, memory):
    async def run():
        before = in_child(lambda: len(open_descriptors()))
        async with aclosing(SCENARIOS[name](memory / "log")) as steps:
            await anext(steps)
            assert in_child(lambda: len(open_descriptors())) == before

    gc.collect(1)
    asyncio.run(run())


def test_every_public_class_that_can_be_closed_has_a_scenario(memory):
    async def classes():
        for number, scenario in enumerate(SCENARIOS.values()):
            steps = scenario(memory / str(number))
            covered.add(type(await anext(steps)))
            await steps.aclose()

    covered = {wal.FileSystem, wal.Storage, wal.MemoryStorage, wal.aio.Opening}  # these hold no descriptors
    asyncio.run(classes())
    public = [getattr(module, name) for module in (wal, wal.aio) for name in module.__all__]
    closable = {each for each in public if inspect.isclass(each) and {"close", "aclose"} & set(dir(each))}
    assert closable - covered == set()
