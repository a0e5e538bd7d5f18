"""Two versions of one hard state, in each kind of class: without ``committed``, and with it."""

import struct
from dataclasses import dataclass

import attrs
import msgspec
import pydantic

import wal

without_committed = wal.stored_as("Position", droppable=["committed"])
with_committed = wal.stored_as("Position")


@without_committed
@dataclass
class Position(wal.JSONRecord, wal.HardState):
    line: int = 0


@with_committed
@dataclass
class Committing(wal.JSONRecord, wal.HardState):
    line: int = 0
    committed: int = 0


@without_committed
@attrs.frozen
class AttrsPosition(wal.JSONRecord, wal.HardState):
    line: int = 0


@with_committed
@attrs.frozen
class AttrsCommitting(wal.JSONRecord, wal.HardState):
    line: int = 0
    committed: int = 0


@without_committed
@wal.HardState.register
class StructPosition(wal.JSONRecord, msgspec.Struct):
    line: int = 0


@with_committed
@wal.HardState.register
class StructCommitting(wal.JSONRecord, msgspec.Struct):
    line: int = 0
    committed: int = 0


@without_committed
class ModelPosition(wal.JSONRecord, wal.HardState, pydantic.BaseModel):
    line: int = 0


@with_committed
class ModelCommitting(wal.JSONRecord, wal.HardState, pydantic.BaseModel):
    line: int = 0
    committed: int = 0


@dataclass
class OwnPosition(wal.HardState):
    line: int = 0

    def marshal(self):
        return struct.pack("<Q", self.line)

    @classmethod
    def unmarshal(cls, data):
        return cls(*struct.unpack("<Q", data[:8]))


@dataclass
class OwnCommitting(wal.HardState):
    line: int = 0
    committed: int = 0

    def marshal(self):
        return struct.pack("<QQ", self.line, self.committed)

    @classmethod
    def unmarshal(cls, data):
        return cls(*struct.unpack("<QQ", data.ljust(16, b"\0")))


VERSIONS = {
    "dataclass": (Position, Committing),
    "attrs": (AttrsPosition, AttrsCommitting),
    "Struct": (StructPosition, StructCommitting),
    "model": (ModelPosition, ModelCommitting),
}


def registry(state):
    return wal.RecordRegistry(state=state)


def rows(first, last, data=b"row"):
    return [wal.Entry(index, data) for index in range(first, last + 1)]


def snapshot(index):
    return wal.SnapshotData(index, b"%d rows" % index)


def recover(location, state, **options):
    """Return the snapshot, the hard state and the entries of a storage."""
    storage, recovered = wal.open_storage(location, registry=registry(state), **options)
    storage.close()
    return recovered.snapshot, recovered.state, recovered.entries
