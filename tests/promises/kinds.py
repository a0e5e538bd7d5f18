"""
The kinds of log, and the options with which the table tries them.

A kind can ``open`` its log with ``wal`` or ``wal.aio``, ``add`` an item to it, and ``recover`` the items from a disk.
"""

from dataclasses import dataclass, field
from itertools import product
from typing import ClassVar

import wal
from support.either_api import done
from wal.testing import SimulatedDisk

PATH = SimulatedDisk.top / "log"
SEGMENT_BYTES = 4096


def entries(*items):
    return [wal.Entry(wal.NEXT, item) for item in items]


class Plain:
    @staticmethod
    async def open(api, disk, **options):
        return (await done(api.read_wal(PATH, create=True, segment_bytes=SEGMENT_BYTES, fs=disk, **options)))[0]

    @staticmethod
    def add(log, item):
        return log.save(wal.CommitState(wal.NEXT), entries(item))

    @staticmethod
    def submit(log, item):
        return log.submit(None, entries(item))

    @staticmethod
    def recover(disk):
        log, _, _, found = wal.read_wal(PATH, fs=disk)
        log.close()
        return [entry.data for entry in found]


class Storage(Plain):
    @staticmethod
    async def open(api, disk, **options):
        return (await done(api.open_storage(PATH, segment_bytes=SEGMENT_BYTES, fs=disk, **options)))[0]

    @staticmethod
    def recover(disk):
        storage, found = wal.open_storage(PATH, create=False, fs=disk)
        storage.close()
        return ([] if found.snapshot is None else found.snapshot.data.split()) + [each.data for each in found.entries]


class Values:
    @staticmethod
    def open(api, disk, **options):
        return api.open(PATH, fs=disk, **options)

    @staticmethod
    def add(log, item):
        return log.append(item)

    @staticmethod
    def submit(log, item):
        return log.submit([item])

    @staticmethod
    def recover(disk):
        with wal.open(PATH, create=False, fs=disk) as log:
            return [value for _, value in log]


class Queue:
    @staticmethod
    def open(api, disk, **options):
        return api.Queue(PATH, attempts=1, fs=disk, **options)

    @staticmethod
    def add(queue, item):
        return queue.put(item)

    @staticmethod
    def recover(disk):
        jobs = []
        with wal.Queue(PATH, create=False, retry_delay_s=0, fs=disk) as queue:
            for _ in range(len(queue)):
                with queue.take(timeout_s=0) as job:
                    jobs.append(job)
            return sorted(jobs) + [b"failed " + each.job for each in queue.failed()]


@dataclass
class Note:
    text: str


@dataclass
class NoteEntry(wal.JSONRecord, wal.LogEntry):
    text: str
    index: int = wal.NEXT


def add_note(notes: list[str], note: Note | NoteEntry) -> None:
    notes.append(note.text)


class ValueMachine:
    event = Note
    options: ClassVar = {"codec": wal.JSON(Note)}

    @classmethod
    def open(cls, api, disk, **options):
        return api.StateMachine(PATH, add_note, [], fs=disk, **cls.options, **options)

    @classmethod
    def add(cls, machine, item):
        return machine.update(cls.event(item.decode()))

    @classmethod
    def recover(cls, disk):
        with cls.open(wal, disk, create=False) as machine:
            return [text.encode() for text in machine.state]


class RecordMachine(ValueMachine):
    event = NoteEntry
    options: ClassVar = {"registry": wal.RecordRegistry(entry=NoteEntry)}


NEIGHBORS = {
    "writer": lambda kind, disk: kind.open(wal, disk),
    "unsynced writer": lambda kind, disk: kind.open(wal, disk, sync=False),
    "reader": lambda kind, disk: (
        wal.open(PATH, "r", fs=disk) if kind is Values else wal.WALReader(PATH, fs=disk).follow()
    ),
    "consumer": lambda kind, disk: wal.consumer(PATH, "idle", fs=disk),
}
"""What else can have a log open."""


@dataclass
class Setup:
    """A kind of log, its API, a key of ``NEIGHBORS``, and the options with which it is opened."""

    kind: type
    aio: bool = False
    beside: str | None = None
    options: dict = field(default_factory=dict)

    @property
    def sync(self):
        return self.options.get("sync", True)

    def __str__(self):
        words = self.kind.__name__, self.aio and "aio", *(f"{name}={value}" for name, value in self.options.items())
        return " ".join(filter(None, (*words, self.beside and f"beside {self.beside}")))


def setups(*kinds, aio=(False,), beside=(None,), **options):
    """Return every combination of these kinds and of the values that are listed for each argument."""
    return [
        Setup(kind, is_aio, neighbor, dict(zip(options, values, strict=True)))
        for kind, is_aio, neighbor, *values in product(kinds, aio, beside, *options.values())
    ]


def only(rows, **wanted):
    return [setup for setup in rows if all(getattr(setup, name) == value for name, value in wanted.items())]


BOTH = False, True

RECORDS = [
    *setups(Plain, Storage, aio=BOTH, sync=BOTH),
    *setups(Plain, Storage, sync=BOTH, packed=[True]),
    *setups(Plain, sync=BOTH, beside=["reader"]),
]
RAFT = setups(Plain, Storage, aio=BOTH, replace=[True])
VALUES = [
    *setups(Values, aio=BOTH, sync=BOTH, beside=[None, "writer"]),
    *setups(Values, sync=BOTH, beside=["unsynced writer", "reader", "consumer"]),
]
QUEUES = setups(Queue, aio=BOTH, beside=[None, "writer"])
MACHINES = setups(ValueMachine, RecordMachine, aio=BOTH, keep_events=BOTH)
ALL = RECORDS + VALUES + QUEUES + MACHINES
