"""
A log works inside an ``except`` block as it does outside, whatever exception the program is handling.

That exception becomes the context of each error that the library catches, where it must not pass for a new interrupt.
"""

import asyncio
import json
import pickle
import sys
from concurrent.futures import Future
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from operator import add

import pytest

import wal
import wal.aio
from support.logs import HANG

pytestmark = pytest.mark.timeout(HANG)


class Shutdown(Exception):
    pass


def receive_signal(cls=Shutdown):
    def handler(number, frame):
        raise cls

    handler(0, sys._getframe())


# Each of these makes a call while it handles an exception.


def after_a_task(call):
    async def work():
        receive_signal(SystemExit)

    async def stop():
        with suppress(SystemExit):
            await task

    with closing(asyncio.new_event_loop()) as loop:
        task = loop.create_task(work())
        try:
            loop.run_forever()
        except SystemExit:
            loop.run_until_complete(stop())
            return call()


def after_a_future(call):
    def report():
        with suppress(Shutdown):
            future.result()

    future = Future()
    try:
        receive_signal()
    except Shutdown as error:
        future.set_exception(error)
        report()
        return call()


def raise_again(kind, error, traceback):
    raise error


def after_an_exit_stack(call):
    try:
        receive_signal()
    except Shutdown:
        stack = ExitStack()
        stack.push(lambda *_: True)
        stack.push(raise_again)
        stack.__exit__(*sys.exc_info())
        return call()


def with_a_cycle_of_contexts(call):
    try:
        raise OSError
    except OSError as error:
        error.__context__ = ValueError()
        error.__context__.__context__ = error
        return call()


class Cells:
    """The least that ``eval`` takes for its local variables."""

    def __getitem__(self, name):
        return 0


def after_eval(call):
    try:
        eval("[1 / cell for cell in (a1, a2)]", {}, Cells())
    except ZeroDivisionError:
        return call()


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    amount: int
    index: int = wal.NEXT


@dataclass
class Checkpoint(wal.JSONRecord, wal.Snapshot):
    index: int = 0


@dataclass
class Incomparable(wal.LogEntry):
    amount: int
    index: int = wal.NEXT

    def __eq__(self, other):
        raise ValueError("the truth value of an array is ambiguous")

    def marshal(self):
        return b"%d %d" % (self.amount, self.index)

    @classmethod
    def unmarshal(cls, data):
        return cls(*map(int, data.split()))


@dataclass
class Amounts:
    items: list[int] = field(default_factory=list)


def apply(state, put):
    if put.amount < 0:
        raise ValueError("refused")
    state.items.append(put.amount)


REGISTRY = wal.RecordRegistry(entry=Put, snapshot=Checkpoint)

# Each of these opens a log, adds to it, closes it, and returns what it has read.


def use_wal(location):
    log, _, _, entries = wal.read_wal(location, registry=REGISTRY, create=True)
    with log:
        first, last = log.save(None, [Put(1), Put(2)])
        log.save_snap(Checkpoint(first))
        log.truncate_before(last)
        with wal.WALReader(location, registry=REGISTRY).follow(index=last, timeout_s=0) as follower:
            return entries, log.entry(last), [record.value for record in follower]


def use_storage(location):
    storage, recovered = wal.open_storage(location, registry=wal.RecordRegistry(entry=Incomparable))
    with storage:
        first, last = storage.save(None, [Incomparable(1), Incomparable(2)])
        with storage.write_snapshot(first) as file:
            file.write(b"state")
        storage.release(wal.SnapshotMarker(first))
        return recovered.snapshot, repr(recovered.entries), repr(storage.entry(last))


def use_values(location):
    with wal.open(location, codec=pickle) as log, wal.consumer(location, "reader", codec=pickle) as consumer:
        index = log.append({"a": 1})
        found = consumer.poll(timeout_s=HANG)
        consumer.commit(found[-1][0])
        with wal.open(location, "r", codec=pickle) as reader:
            return found, reader[index], list(reader.follow(timeout_s=0))


def use_queue(location):
    with wal.Queue(location) as queue:
        queue.put(b"first", b"second")
        with queue.take(timeout_s=HANG) as job:
            return job, len(queue)


def use_machine_of_records(location):
    with wal.StateMachine(location, apply, Amounts(), registry=wal.RecordRegistry(entry=Put)) as machine:
        machine.update(Put(1))
        machine.snapshot()
        with pytest.raises(ValueError, match="refused"):
            machine.update(Put(-1))
        machine.update(Put(2))
        machine.verify()
        return machine.state


def use_machine_of_values(location):
    options = {"codec": wal.JSON(int), "version": 0}
    with wal.StateMachine(location, add, 0, **options) as machine:
        machine.update(1)
        machine.snapshot()
        with pytest.raises(wal.RecordTypeError):
            machine.update(object())
        machine.update(2)
        with wal.StateReader(location, add, 0, **options) as reader:
            return machine.state, reader.peek(int)


def use_asyncio(location):
    async def main():
        storage, recovered = await wal.aio.open_storage(location, registry=wal.RecordRegistry(entry=Incomparable))
        async with storage, wal.aio.Batcher(storage) as batcher:
            await storage.save_snap(wal.SnapshotData(await batcher.save(Incomparable(1)), b"state"))
            await storage.save(None, [Incomparable(2)])
        async with wal.aio.StateMachine(f"{location}-machine", add, 0, codec=pickle) as machine:
            await machine.update(1)
            await machine.snapshot()
            return recovered.snapshot, repr(recovered.entries), machine.state

    return asyncio.run(main())


ANYWHERE = use_storage, use_values, use_queue, use_machine_of_records, use_machine_of_values, use_asyncio
LOGS = [(use_wal, "directory"), *((use, place) for use in ANYWHERE for place in ("directory", "store"))]
HANDLERS = after_a_task, after_a_future, after_an_exit_stack, with_a_cycle_of_contexts, after_eval


@pytest.mark.one_quick_case
@pytest.mark.parametrize("handle", HANDLERS)
@pytest.mark.parametrize(("use", "place"), LOGS)
def test_a_log_gives_the_same_results_inside_an_except_block(memory, use, place, handle):
    def create_and_reopen(path):
        location = path.as_uri() if place == "store" else path
        return use(location), use(location)

    assert handle(lambda: create_and_reopen(memory / "inside")) == create_and_reopen(memory / "outside")


def wrap_in_a_function(step):
    try:
        step()
    except Exception:
        raise ValueError("invalid") from None


def wrap_in_a_generator(step):
    @contextmanager
    def translated():
        try:
            yield
        except Exception as error:
            raise ValueError("invalid") from error

    with translated():
        next(step() for _ in range(1))


def wrap_and_drop_the_traceback(step):
    def wrapped():
        try:
            yield step()
        except Exception as error:
            raise ValueError("invalid") from error

    try:
        next(wrapped())
    except ValueError as error:
        error.__traceback__ = None
        raise


def wrap_without_cause_or_traceback(step):
    """The interrupt's traceback starts in a finished generator, which has no caller. Only its later frames have one."""

    @contextmanager
    def translated():
        try:
            yield
        except Exception:
            raise ValueError("invalid") from None

    try:
        with translated():
            step()
    except ValueError as error:
        error.__traceback__ = None
        raise


def wrap_twice(step):
    wrap_in_a_function(lambda: wrap_in_a_generator(step))


@pytest.mark.parametrize("handle", [lambda call: call(), *HANDLERS])
@pytest.mark.parametrize(
    "wrap",
    [wrap_in_a_function, wrap_in_a_generator, wrap_and_drop_the_traceback, wrap_without_cause_or_traceback, wrap_twice],
)
def test_a_new_signal_error_comes_through_although_a_codec_wraps_it(memory, wrap, handle):
    class Interrupted(Incomparable):
        @classmethod
        def unmarshal(cls, data):
            wrap(lambda: receive_signal(TimeoutError))

    def save():
        with pytest.raises(TimeoutError):
            log.save(None, [Interrupted(1)])
        return log.last_index

    with wal.WAL.create(memory / "log", registry=wal.RecordRegistry(entry=Interrupted)) as log:
        assert handle(save) == 0


def test_an_error_of_eval_in_apply_reaches_the_caller(memory):
    def evaluate(total, formula):
        return total + eval(formula, {}, Cells())

    with wal.StateMachine(memory / "log", evaluate, 0, codec=json) as machine:
        with pytest.raises(ZeroDivisionError):
            machine.update("1 / a1")
        machine.update("1 + a1")
        assert machine.state == 1
