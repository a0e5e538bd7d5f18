"""Random histories of a storage, with record classes that the command can and cannot decode."""

import json
import random
from dataclasses import dataclass

import wal


@dataclass
class Opaque(wal.LogEntry):
    index: int
    data: bytes

    def marshal(self):
        return json.dumps([self.data.decode(), self.index]).encode()

    @classmethod
    def unmarshal(cls, data):
        text, index = json.loads(data)
        return cls(index, text.encode())


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int
    data: bytes


OPAQUE = wal.RecordRegistry(entry=Opaque)
REGISTRIES = {"default": wal.RecordRegistry(), "json": wal.RecordRegistry(entry=Put), "opaque": OPAQUE}


def recover(path, registry):
    """Return the snapshot index, the entries and the last index of a storage."""
    storage, recovered = wal.open_storage(path, registry=registry, sync=False)
    with storage:
        return recovered.snapshot.index if recovered.snapshot else 0, list(recovered.entries), storage.last_index


def random_history(storage, seed, steps):
    """
    Change a new storage, and yield what ``recover`` should return after each step.

    Unless the storage was opened with ``replace=True``, a truncation first drops the entries that a call would replace.
    That is a step of its own, since the storage durably has this state.
    """
    chance, entries, may_replace = random.Random(seed), [], storage._marshaller.settings.replace
    snapshot = committed = 0

    def expected():
        kept = range(max(snapshot + 1, storage.first_index), storage.last_index + 1)
        entries[:] = [entry for entry in entries if entry.index in kept]
        return snapshot, [*entries], storage.last_index

    for step in range(steps):
        luck, last = chance.random(), storage.last_index
        floor = max(committed, storage.first_index - 1)
        if luck < 0.8:
            first = chance.randint(floor, last) + 1 if luck < 0.08 else last + 1
            new = [storage.registry.entry(first + n, b"%d " % step * 50) for n in range(chance.randint(1, 3))]
            committed = max(floor, first - 3)
            if first <= last and not may_replace:
                storage.truncate_after(first - 1)
                yield expected()
            storage.save(wal.CommitState(committed), new)
            entries = [entry for entry in entries if entry.index < first] + new
        elif luck < 0.88 and snapshot < committed == floor:
            snapshot = committed
            storage.save_snap(wal.SnapshotData(snapshot, b"state"))
            storage.release(wal.SnapshotData(snapshot))
        elif luck < 0.93:
            storage.truncate_after(chance.randint(floor, last))
        elif luck < 0.97:
            storage.truncate_before(chance.randint(storage.first_index, last + 1))
        elif luck < 0.985:
            storage.reset(last + chance.randint(1, 50))
        else:
            if not may_replace:
                storage.reset(last + 1)
                yield expected()
            snapshot = committed = last + 20
            storage.save_snap(wal.SnapshotData(snapshot, b"state"), wal.CommitState(snapshot))
        yield expected()
