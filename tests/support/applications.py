"""Applications that work on each kind of log at random, and can tell which state a directory holds."""

import hashlib
import struct
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

import wal
from support.logs import HANG, SMALL


@dataclass
class JsonEntry(wal.JSONRecord, wal.LogEntry):
    index: int
    data: bytes


@dataclass
class JsonState(wal.JSONRecord, wal.HardState):
    committed: int = 0


@dataclass
class JsonMarker(wal.JSONRecord, wal.Snapshot):
    index: int = 0


@dataclass
class StructEntry(wal.LogEntry):
    index: int
    data: bytes

    def marshal(self):
        return struct.pack(">Q", self.index) + self.data

    @classmethod
    def unmarshal(cls, data):
        return cls(int.from_bytes(data[:8], "big"), bytes(data[8:]))


@dataclass
class StructState(wal.HardState):
    committed: int = 0

    def marshal(self):
        return struct.pack(">Q", self.committed)

    @classmethod
    def unmarshal(cls, data):
        return cls(*struct.unpack(">Q", data))


@dataclass
class StructMarker(wal.Snapshot):
    index: int = 0

    def marshal(self):
        return struct.pack(">Q", self.index)

    @classmethod
    def unmarshal(cls, data):
        return cls(*struct.unpack(">Q", data))


@dataclass
class ProtoMarker(wal.Snapshot):
    """The protobuf message {1: term, 2: index}."""

    index: int = 0
    term: int = 3

    def marshal(self):
        return bytes([8, self.term, 16]) + (wal.SnapshotMarker(self.index).marshal()[1:] or b"\0")

    @classmethod
    def unmarshal(cls, data):
        return cls(wal.SnapshotMarker.unmarshal(b"\x08" + data[3:]).index, data[1])


CLASSES = {
    "default": (wal.Entry, wal.CommitState, wal.SnapshotMarker),
    "json": (JsonEntry, JsonState, JsonMarker),
    "struct": (StructEntry, StructState, StructMarker),
    "protobuf": (StructEntry, StructState, ProtoMarker),
}


class State(NamedTuple):
    value: object
    last: int | None = None  # the last index, if to_index applies
    is_partial: bool = False  # a part of one save, which only to_index may give
    positions: tuple = ()  # those of the consumers
    first: int = 0  # the first value that they can read


def fold(digest, values):
    for value in values:
        digest = hashlib.sha256(digest + value).digest()[:8]
    return digest


class Storage:
    """A Raft-like node on open_storage. Its state is a hash of the snapshot and the entries after it."""

    def __init__(self, rng):
        self.rng, self.classes, self.packed = rng, rng.choice(list(CLASSES)), rng.random() < 0.4
        self.entry, self.hard, self.marker = CLASSES[self.classes]
        self.registry = wal.RecordRegistry(entry=self.entry, state=self.hard, snapshot=self.marker)
        self.options = {"registry": self.registry, "packed": self.packed, "segment_bytes": 4096}
        self.entry_bytes = rng.choice([250, 900])
        self.retention = wal.Retention(rng.choice([1, 2, 2]))
        self.name = f"{type(self).__name__.lower()}/{self.classes}"
        self.steps = ["append"] * 9 + ["snapshot"] * 4 + rng.sample(["replace", "cut", "compact", "leader", "gap"], 3)
        self.steps += ["crash_in_snapshot"] * (rng.random() < 0.3)
        self.options["replace"] = "replace" in self.steps or "leader" in self.steps

    def open(self, path):
        self.log, _ = wal.open_storage(path, b"node", retention=self.retention, sync=False, **self.options)

    def recover(self, path):
        log, found = wal.open_storage(path, b"node", sync=False, **self.options)
        with log:
            return found.state.committed, found.snapshot.data if found.snapshot else b"", found.entries, log.last_index

    def read(self, path):
        committed, base, entries, last = self.recover(path)
        return State((committed, fold(base, (entry.data for entry in entries)), last), last)

    def learn(self, path):
        """Return the states that the last step went through."""
        before = getattr(self, "committed", 0)
        self.committed, self.base, self.entries, last = self.recover(path)
        states = [State((before, self.digest(index), index), index, True) for index in getattr(self, "saved", ())[:-1]]
        self.saved = ()
        return [*states, State((self.committed, self.digest(last), last), last)]

    def digest(self, index):
        return fold(self.base, (entry.data for entry in self.entries if entry.index <= index))

    def save(self, first, committed):
        self.saved = range(first, first + self.rng.randint(1, 3))
        entries = [self.entry(index, self.rng.randbytes(self.entry_bytes)) for index in self.saved]
        self.log.save(self.hard(max(committed, self.saved[-1] - self.rng.randint(0, 2))), entries)

    def save_snapshot(self, index, data, state=None):
        self.log.save_snap(wal.SnapshotData(index, data), state, marker=self.marker(index))
        if self.rng.random() < 0.85:
            self.log.release(self.marker(index))

    def step(self):
        log, rng, committed, step = self.log, self.rng, self.committed, self.rng.choice(self.steps)
        newest = wal.valid_snapshots(log.path, registry=self.registry)[-1].index
        is_due = newest < committed and bool(self.entries) and self.entries[0].index <= committed
        if step == "replace" and committed < log.last_index:
            self.save(rng.randint(committed + 1, log.last_index), committed)
        elif step == "cut" and committed < log.last_index:
            log.truncate_after(rng.randint(committed, log.last_index - 1))
        elif step == "snapshot" and is_due:
            self.save_snapshot(committed, self.digest(committed))
        elif step == "crash_in_snapshot" and is_due:  # leaves the file, but not the marker
            wal.Snapshotter(log.path).save(wal.SnapshotData(committed, self.digest(committed)))
        elif step == "leader":
            index = log.last_index + rng.randint(1, 4)
            self.save_snapshot(index, rng.randbytes(8), self.hard(index))
        elif step in ("compact", "gap") and log.first_index <= (index := newest if step == "compact" else committed):
            with suppress(wal.SnapshotNotFoundError):  # restored with an older snapshot than the newest
                log.truncate_before(index + 1)
        else:
            self.save(log.last_index + 1, committed)
        log.sync()


class Plain(Storage):
    """The same on a WAL whose snapshots are kept elsewhere. It is opened at its newest marker."""

    def __init__(self, rng):
        super().__init__(rng)
        self.steps = [step for step in self.steps if step != "crash_in_snapshot"]

    def open(self, path):
        marker = wal.valid_snapshots(path, registry=self.registry)[-1] if wal.exists(path) else None
        self.log = wal.read_wal(path, marker, create=True, sync=False, **self.options)[0]

    def recover(self, path):
        marker = wal.valid_snapshots(path, registry=self.registry)[-1]
        log, _, state, entries = wal.read_wal(path, marker, sync=False, **self.options)
        with log:
            return state.committed, b"%d" % marker.index, entries, log.last_index

    def save_snapshot(self, index, data, state=None):
        self.log.save_snap(self.marker(index), state)
        self.log.release(self.marker(index))
        wal.purge(self.log.path, self.marker(index), registry=self.registry)


class Machine:
    """A state machine that removes old events."""

    name, registry = "machine", None

    def __init__(self, rng):
        self.rng, self.options = rng, {"snapshot_every": rng.choice([2, 5]), "keep_events": False}

    def load(self, path):
        def apply(state, event):
            return wal.NewState([state[0] + 1, fold(state[1], [event])])

        return wal.StateMachine(path, apply, [0, b""], **self.options)

    def open(self, path):
        self.log = self.load(path)

    def read(self, path):
        with self.load(path) as machine:
            return State(tuple(machine.state), machine.state[0])

    def learn(self, path):
        return [self.read(path)]

    def step(self):
        self.log.update(self.rng.randbytes(900))


class Jobs(Machine):
    """A queue with some dead letters. Its state is the set of waiting jobs and that of dead ones."""

    name = "queue"

    def load(self, path):
        return wal.Queue(path, attempts=1)

    def read(self, path):
        with self.load(path) as queue:
            dead, waiting = sorted(failed.job[:8] for failed in queue.failed()), []
            with suppress(TimeoutError):
                while True:
                    with queue.take(timeout_s=0) as job:
                        waiting.append(job[:8])
        return State((tuple(sorted(waiting)), tuple(dead)))

    def step(self):
        if self.rng.random() < 0.5 or not len(self.log):
            self.log.put(self.rng.randbytes(700))
        else:
            with suppress(ValueError), self.log.take(timeout_s=HANG):
                if self.rng.random() < 0.15:
                    raise ValueError("failed")


class Events(Machine):
    """A value log that retains what two consumers have not read."""

    name = "consumers"

    def __init__(self, rng):
        self.rng, self.values = rng, {}

    def load(self, path):
        return wal.Log(path, None, keep=wal.Keep(consumed=True), segment_bytes=SMALL)

    def open(self, path):
        self.log = self.load(path)
        for name in "fast", "slow":
            wal.consumer(path, name).close()

    def read(self, path):
        log, positions = wal.open(path, "r"), []
        assert sorted(file.name for file in (path / "consumers").iterdir()) == ["fast", "slow"]
        for name in "fast", "slow":
            with wal.consumer(path, name) as consumer:
                unread = [index for index, _ in consumer.poll(timeout_s=0)]
            positions.append(log.last_index - len(unread))
            assert unread == list(range(positions[-1] + 1, log.last_index + 1))
        assert all(self.values[index] == value for index, value in log.read())
        return State(log.last_index, log.last_index, positions=tuple(positions), first=log.first_index)

    def step(self):
        value = self.rng.randbytes(900)
        if self.rng.random() < 0.7:
            self.values[self.log.append(value)] = value
        else:
            with wal.consumer(self.log.path, self.rng.choice(["fast", "fast", "slow"])) as consumer:
                if batch := consumer.poll(self.rng.randint(1, 6), timeout_s=0):
                    consumer.commit(batch[-1][0])
