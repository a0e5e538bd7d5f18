"""
Programs that use ``file://`` stores, replicas and backups, and what must hold after a power cut.

``test_stores_and_backups.py`` runs them on a simulated disk, and its namesake in ``powercut`` on real file systems.
Each continues with whatever a crash has left.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import wal
from crash.powercut.cuts import Note, Work
from support.commands import run
from support.logs import SMALL
from support.queues import take
from wal._backup.originals import replicas_of_original
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._backup.staging import _GUARD
from wal._disk.files import OPERATING_SYSTEM
from wal._values.log import Log
from wal.stores import DirectoryStore


def value(index: int) -> bytes:
    return b"value %d;" % index * 300


def values(first: int, last: int) -> list[tuple[int, bytes]]:
    return [(index, value(index)) for index in range(first, last + 1)]


def entries(first: int, last: int) -> list[wal.Entry]:
    return [wal.Entry(*pair) for pair in values(first, last)]


def state(index: int) -> wal.SnapshotData:
    return wal.SnapshotData(index, b"state %d;" % index)


def stored_bytes(store: Path) -> bytes:
    """Return the content of all objects. A crash may also leave temporary files, which were never acknowledged."""
    return b"".join(file.read_bytes() for file in store.rglob("0*") if file.name.isdecimal())


class Workload(Work):
    """A program that takes a number of steps in each run."""

    def __init__(self, steps: int) -> None:
        super().__init__()
        self.steps = steps

    def next_steps(self, last: int) -> range:
        return range(last + 1, last + 1 + self.steps)

    def check_number(self, name: str, number: int) -> None:
        assert self.done[name] <= number <= self.begun[name], f"{name} is at {number}"


def promise(note: Note, name: str, number: int, call: Callable[..., object], *arguments: object) -> None:
    """Make a call that takes something to a number."""
    note("begun", name, number)
    call(*arguments)
    note("done", name, number)


# ------------------------------------------------------------------------------------------------ in a store


class StoredLog(Workload):
    """A value log. A consumer stays one value behind, and what it has committed is trimmed."""

    def live(self, path: Path, note: Note) -> None:
        with wal.open(path.as_uri()) as log, wal.consumer(path.as_uri(), "reader") as consumer:
            for index in self.next_steps(log.last_index):
                promise(note, "value", index, log.append, value(index))
                if index > 1:
                    consumer.poll(index - 1 - consumer.position)
                    promise(note, "position", index - 1, consumer.commit, index - 1)
                    promise(note, "trimmed", index - 1, log.trim, index)

    def check(self, path: Path) -> None:
        assert not any(value(index) in stored_bytes(path) for index in range(1, self.done["trimmed"] + 1))
        with wal.open(path.as_uri()) as log, wal.consumer(path.as_uri(), "reader") as consumer:
            self.check_number("value", log.last_index)
            self.check_number("position", consumer.position)
            self.check_number("trimmed", log.first_index - 1)
            assert [*log] == values(log.first_index, log.last_index)
            last = log.append(value(log.last_index + 1))
            assert consumer.poll(last) == values(consumer.position + 1, last)
            log.trim(last)  # this also finishes an interrupted trim
        assert not any(value(index) in stored_bytes(path) for index in range(1, last))


class StoredQueue(Workload):
    """A queue whose jobs are finished in order. The last one stays."""

    def live(self, path: Path, note: Note) -> None:
        with wal.Queue(path.as_uri(), retry_delay_s=0) as queue:
            for number in self.next_steps(self.begun["put"]):
                promise(note, f"job{number}", 1, queue.put, b"job%d" % number)
                note("begun", "put", number)
                while len(queue) > 1:
                    with queue.take(timeout_s=0) as job:
                        note("begun", job.decode(), 2)
                    note("done", job.decode(), 2)

    def noted(self, what: str, name: str, number: int) -> None:
        super().noted(what, name, number)
        self.begun["put"] = max(self.begun["put"], int(name[3:] or 0))

    def check(self, path: Path) -> None:
        with wal.Queue(path.as_uri(), retry_delay_s=0) as queue:
            left = [take(queue).decode() for _ in range(len(queue))]
        assert len(left) == len(set(left))
        for name in self.begun.keys() - {"put"} | set(left):
            if name in left:
                self.check_number(name, 1)
            else:
                assert not self.done[name] or self.begun[name] == 2, f"{name} is lost"


class StoredMachine(Workload):
    """A state machine that counts its events, and deletes those that a snapshot covers."""

    @staticmethod
    def open(path: Path) -> wal.StateMachine[Any, Any]:
        return wal.StateMachine(path.as_uri(), lambda count, _: count + 1, 0, snapshot_every=None, keep_events=False)

    def live(self, path: Path, note: Note) -> None:
        with self.open(path) as machine:
            for count in self.next_steps(machine.state):
                promise(note, "count", count, machine.update, b"event")
                machine.snapshot()

    def check(self, path: Path) -> None:
        with self.open(path) as machine:
            self.check_number("count", machine.state)


class StoredStorage(Workload):
    """A storage that saves two entries at a time, then a snapshot of the first, and releases what that covers."""

    def live(self, path: Path, note: Note) -> None:
        with wal.open_storage(path.as_uri())[0] as storage:
            for step in self.next_steps(storage.last_index // 2):
                last = 2 * step
                promise(note, "entry", last, storage.save, wal.CommitState(last), entries(last - 1, last))
                promise(note, "snapshot", last - 1, storage.save_snap, state(last - 1))
                storage.release(state(last - 1))

    def check(self, path: Path) -> None:
        storage, recovered = wal.open_storage(path.as_uri())
        with storage:
            last, covered = storage.last_index, recovered.snapshot.index if recovered.snapshot else 0
        self.check_number("entry", last)
        self.check_number("snapshot", covered)
        assert last % 2 == 0 and last == (recovered.state.committed if recovered.state else 0)
        assert recovered.snapshot in (None, state(covered))
        assert recovered.entries == entries(covered + 1, last)


# ------------------------------------------------------------------------------------------------ replicas


class ReplicatedStorage(Workload):
    """
    A storage that does not sync its saves, and a replica on the same disk.

    The storage releases what it can, and the replica keeps only its newest point.
    """

    @staticmethod
    def open(path: Path) -> tuple[wal.FileStorage[Any, Any], Any]:
        return wal.open_storage(path, segment_bytes=SMALL, sync=False)

    @staticmethod
    def replicator(path: Path) -> ReplicaWriter:
        """Return what a ``Replicator`` runs in its thread. The order of the steps is then the same in every run."""
        return ReplicaWriter(OPERATING_SYSTEM, path, DirectoryStore(path.with_name("replica")), keep_s=1e-6)

    def live(self, path: Path, note: Note) -> None:
        with self.open(path)[0] as storage:
            replicator = self.replicator(path)
            for index in self.next_steps(storage.last_index):
                storage.save(wal.CommitState(index), entries(index, index))
                if index % 2 == 0:
                    storage.save_snap(state(index))
                    storage.release(state(index))
                promise(note, "replicated", index, replicator.copy)

    def restored_index(self, path: Path) -> int:
        target = path.with_name("restored")
        try:
            wal.restore(DirectoryStore(path.with_name("replica")), target)
        except wal.WALNotFoundError:
            return 0
        storage, recovered = self.open(target)
        with storage:
            assert recovered.entries == entries(storage.last_index + 1 - len(recovered.entries), storage.last_index)
            return storage.last_index

    def check(self, path: Path) -> None:
        """The replica has no more than the storage, and can follow it."""
        restored = self.restored_index(path)
        with self.open(path)[0] as storage:
            assert self.done["replicated"] <= restored <= storage.last_index
            self.replicator(path).copy()


# ------------------------------------------------------------------------------------------------ new directories


class Backups(Workload):
    """
    Restores, copies and salvages a log, in turn. Every other target exists already, and is filled in place.

    Args:
        source: A directory on another disk, for the log and its replica.
    """

    COMMANDS = "restore", "copy", "salvage"
    LAST = 3

    def __init__(self, steps: int, source: Path) -> None:
        super().__init__(steps)
        self.log, self.replica = source / "log", (source / "replica").as_uri()
        with Log(self.log, None, segment_bytes=SMALL) as log, wal.consumer(self.log, "reader") as consumer:
            for index in range(1, self.LAST + 1):
                log.append(value(index))
            consumer.commit(consumer.poll(2)[-1][0])
        wal.Replicator(self.log, self.replica).close()

    def make(self, number: int, target: Path) -> None:
        command = self.COMMANDS[number % len(self.COMMANDS)]
        code, output = run(command, self.replica if command == "restore" else self.log, target)
        assert code == 0, output

    def live(self, path: Path, note: Note) -> None:
        for number in self.next_steps(self.begun["target"]):
            target = path.with_name(f"target{number}")
            note("begun", "target", number)
            if number % 2 == 0:
                target.mkdir()  # the first target has created the parent
            promise(note, target.name, 1, self.make, number, target)

    def check(self, path: Path) -> None:
        """Each of the last two targets is complete, or empty, or no program can open it."""
        for number in range(1, self.begun["target"] + 1)[-2:]:
            target = path.with_name(f"target{number}")
            if (target / _GUARD).exists():
                assert not self.done[target.name]
                with pytest.raises(wal.CorruptionError):
                    wal.open(target)
            elif self.done[target.name] or any(target.glob("*")):
                with wal.open(target, "r") as log, wal.consumer(target, "reader") as consumer:
                    assert ([*log], consumer.position) == (values(1, self.LAST), 2)
                if self.COMMANDS[number % len(self.COMMANDS)] != "salvage":
                    assert replicas_of_original(OPERATING_SYSTEM, target) == [str(self.log.with_name("replica"))]
