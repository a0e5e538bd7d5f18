"""
The write path of an LSM store: a log protects the memtable, and a snapshot's marker names the flushed tables.

Make a table durable before you call ``save_snap``, and delete it once neither of the two newest markers names it.
"""

import json
import os
from dataclasses import dataclass
from pathlib import Path

import wal


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    key: str
    value: str
    index: int = wal.NEXT


@dataclass
class Manifest(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    tables: tuple[str, ...] = ()


REGISTRY = wal.RecordRegistry(entry=Put, snapshot=Manifest)


class Store:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.log, recovered = wal.open_storage(path / "log", registry=REGISTRY)
        self.manifest = Manifest() if recovered.marker is None else recovered.marker
        self.memtable = {put.key: put.value for put in recovered.entries}
        self.applied = recovered.entries[-1].index if recovered.entries else self.manifest.index

    def put(self, key: str, value: str) -> None:
        [index] = self.log.save(None, [Put(key, value)])
        self.memtable[key], self.applied = value, index

    def flush(self) -> None:
        if self.memtable:
            name = f"{self.applied}.table"
            # The table comes first, or a power cut could lose it after its entries were deleted.
            write_durably(self.path / name, json.dumps(self.memtable, sort_keys=True))
            manifest = Manifest(self.applied, (*self.manifest.tables, name))  # the log can be ahead of the memtable
            self.log.save_snap(manifest)
            self.manifest, self.memtable = manifest, {}
            self.log.release(manifest)


def write_durably(path: Path, text: str) -> None:
    # A flush that is repeated after an interruption writes a table that the saved manifest may already name. So never
    # overwrite it in place.
    temporary = path.with_suffix(".tmp")
    with temporary.open("w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)
    if os.name == "posix":  # the file's name is part of its directory
        directory = os.open(path.parent, os.O_RDONLY)
        os.fsync(directory)
        os.close(directory)
