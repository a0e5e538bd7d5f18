"""
Logs that need the repairs in docs/old-releases.md. Each entry adds 1 to a total.

To write them to the current directory, run this file with release 1.2.1.
"""

import struct
from dataclasses import astuple, dataclass

import wal

BUFFER = bytearray(16)
ONE = wal.Entry(wal.NEXT, b"1")


class Reusing:
    def marshal(self):
        struct.pack_into("<QQ", BUFFER, 0, *astuple(self))
        return BUFFER

    @classmethod
    def unmarshal(cls, data):
        return cls(*struct.unpack("<QQ", data))


@dataclass
class Position(Reusing, wal.HardState):
    offset: int = 0  # becomes the index of the wrong marker
    committed: int = 0


@dataclass
class Total(Reusing, wal.Snapshot):
    index: int = 0
    total: int = 0


REGISTRY = wal.RecordRegistry(state=Position, snapshot=Total)

if __name__ == "__main__":
    for offset in 4, 6, 20:
        wal.open_storage(f"marker-{offset}", registry=REGISTRY)[0].close()
        with wal.open_storage(f"marker-{offset}", registry=REGISTRY)[0] as storage:
            storage.save(Position(offset, 6), [ONE] * 6)
            storage.truncate_before(3)

    with wal.WAL.create("snapshot-at-next") as log:
        log.save(None, [ONE] * 6)
        wal.Snapshotter("snapshot-at-next").save(wal.SnapshotData(wal.NEXT, b"6", b"version 1"))
        log.truncate_before(7)
        log.save(None, [ONE])
