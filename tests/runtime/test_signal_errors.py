"""
What a signal handler raises reaches the caller, wherever it interrupts a call.

The library catches errors of many classes: of the system, of its parsers, and of the user's code. If it took a
handler's error for one of those, a program would miss its timeout, or get a wrong result or a false report of damage.
"""

import gc
import sys
from contextlib import ExitStack, suppress
from contextvars import copy_context
from dataclasses import dataclass
from itertools import count
from operator import add
from unittest.mock import patch

import pytest

import wal
from support.interrupts import Interrupt

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]


class Alarm(TimeoutError, ValueError):
    """It has the classes that the library catches most often."""


def raise_alarm():
    def handler(number, frame):
        raise Alarm

    handler(0, sys._getframe())


def is_delivered(call, number):
    """Interrupt a call at one place, and return whether the program learns of it."""
    interrupt, printed = Interrupt(number, raise_alarm), []
    try:
        # Python can only print an error that is raised while a generator is being freed.
        with patch("sys.unraisablehook", lambda found: printed.append(found.exc_type)), interrupt:
            copy_context().run(call)
    except Alarm:
        return True
    except wal.WALFailedError as error:  # an interrupted write stops the log
        return isinstance(error.__cause__, Alarm)
    return interrupt.missed or Alarm in printed


def check_every_place(call, prepare=lambda: None):
    """Interrupt a call once at each place that it passes."""
    prepare()
    call()  # it may import modules
    prepare()
    with Interrupt(0) as whole:
        call()
    lost = []
    for number in whole.different:
        gc.collect()  # closes the log that the last call has dropped
        prepare()
        if not is_delivered(call, number):
            lost.append(whole.places[number - 1])
    assert whole.places and not lost


@dataclass
class Put(wal.LogEntry):
    index: int
    text: str

    def marshal(self):
        return f"{self.index} {self.text}".encode()

    @classmethod
    def unmarshal(cls, data):
        index, text = data.decode().split()
        return cls(int(index), text)


REGISTRY = wal.RecordRegistry(entry=Put)
MACHINE = {"codec": wal.JSON(int), "version": 0}


@pytest.fixture(params=["directory", "store"])
def location(request, memory):
    return (memory / "log").as_uri() if request.param == "store" else str(memory / "log")


@pytest.mark.parametrize("is_packed", [False, True])
def test_reading_a_truncated_log(memory, is_packed):
    path, options = memory / "log", {"registry": REGISTRY, "segment_bytes": 4096}
    with wal.WAL.create(path, packed=is_packed, **options) as log:
        log.save(None, [Put(index, "a") for index in range(1, 5)])
        log.truncate_before(2)
        log.truncate_before(3)
    check_every_place(lambda: wal.read_wal(path, **options)[0].close())
    check_every_place(lambda: wal.WALReader(path, registry=REGISTRY).entry(3))
    check_every_place(lambda: wal.WALReader(path, registry=REGISTRY).follow(index=3))


def test_saving(location):
    storage, numbers = None, count()
    options = {} if location.startswith("file:") else {"segment_bytes": 4096}

    def start_another_log():
        nonlocal storage
        with suppress(wal.WALFailedError):
            stack.close()
        storage = stack.enter_context(wal.open_storage(f"{location}{next(numbers)}", registry=REGISTRY, **options)[0])

    with suppress(wal.WALFailedError), ExitStack() as stack:
        check_every_place(lambda: storage.save(None, [Put(1, "a")]), start_another_log)


def test_opening_and_reading_values(location):
    with wal.open(location) as log:
        log.extend([b"a", b"b"])

    def read():
        with wal.open(location, "r") as log:
            assert log[2] == b"b"
            assert list(log.follow(timeout_s=0)) == [(1, b"a"), (2, b"b")]

    check_every_place(read)
    check_every_place(lambda: wal.open(location).close())


def test_reading_a_machine(location):
    with wal.StateMachine(location, add, 0, **MACHINE) as machine:
        machine.update(1)
        machine.snapshot()
        machine.update(2)

    def read():
        with wal.StateReader(location, add, 0, **MACHINE) as reader:
            assert reader.peek(int) == 3

    check_every_place(read)


def test_a_request_to_a_bucket_does_not_take_it_for_an_outage():
    bucket = pytest.importorskip("wal._remote.stores.bucket")
    with pytest.raises(Alarm), bucket._translated_errors("s3://bucket/log"):
        raise_alarm()


def test_an_interrupted_follower_goes_on_or_raises_but_skips_nothing(location):
    with wal.open_storage(location, registry=REGISTRY)[0] as storage:
        storage.save(None, [Put(1, "a"), Put(2, "b")])
    reader = (wal.open_reader if location.startswith("file:") else wal.WALReader)(location, registry=REGISTRY)
    for _ in range(2):  # the first time may import modules
        with reader.follow(index=1, timeout_s=0) as records, Interrupt(0) as whole:
            next(records)
    numbers = [number for number, place in enumerate(whole.places, 1) if "follower.py" in place]
    assert numbers
    for number in numbers:
        found = []
        with reader.follow(index=1, timeout_s=0) as records, suppress(InterruptedError):
            with suppress(Alarm), Interrupt(number, raise_alarm):
                found.append(next(records))
            entries = [record.value for record in (*found, *records) if record.type is wal.RecordType.ENTRY]
            assert entries == [Put(1, "a"), Put(2, "b")], whole.places[number - 1]
