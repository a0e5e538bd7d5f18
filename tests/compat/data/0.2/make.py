"""
Write JSON records, packed and truncated logs, and their replicas. `format3/` in `logs.tar.xz` is the output of 0.2.

    python make.py make DIRECTORY      writes the logs with the installed version of `wal`
    python make.py check DIRECTORY     opens a copy of them, and exits 1 if anything differs
"""

import os
import shutil
import sys
import tempfile
import traceback
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import wal


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int
    key: str
    data: bytes
    id: UUID
    at: datetime
    prices: list[Decimal]
    note: str | None = None


@dataclass
class Delete(wal.JSONRecord, wal.LogEntry):
    index: int
    key: str


@dataclass
class Vote(wal.JSONRecord, wal.HardState):
    committed: int = 0
    term: int = 0


@dataclass
class Marker(wal.JSONRecord, wal.Snapshot):
    index: int = 0


REGISTRY = wal.RecordRegistry(entry=Put | Delete, state=Vote, snapshot=Marker)


def entries(first: int, last: int) -> list[Put | Delete]:
    at = datetime(2026, 12, 26, tzinfo=UTC)
    return [
        Put(i, f"k\u00e9y\n{i}", bytes([i % 256]) * 9, UUID(int=i), at, [Decimal("9.90")])
        if i % 3
        else Delete(i, "key")
        for i in range(first, last + 1)
    ]


def fill(log: wal.WAL, first: int, last: int) -> None:
    for index in range(first, last, 10):
        log.save(Vote(index + 9, 2), entries(index, index + 9))


def snapshot(storage: wal.WAL, index: int) -> None:
    storage.save_snap(wal.SnapshotData(index, b"state %d" % index, b"about"))
    storage.release(Marker(index))


def url(name: str) -> str:
    return Path(name).absolute().as_uri()


def make(kind: str, **options: bool) -> None:
    options |= {"registry": REGISTRY, "segment_bytes": 8192}
    with wal.WAL.create(f"{kind}-truncated", b"node", **options) as log:
        fill(log, 1, 300)
        log.truncate_before(101)
        log.truncate_after(295)
    with wal.WAL.create(f"{kind}-reset", **options) as log:
        fill(log, 1, 50)
        log.reset(1001)
        fill(log, 1001, 1020)
    storage, _ = wal.open_storage(f"{kind}-storage", **options)
    with storage, wal.Replicator(f"{kind}-storage", url(f"{kind}-replica")) as replicator:
        for first in 1, 101, 201:
            fill(storage, first, first + 99)
            snapshot(storage, first + 49)
            replicator.sync()


def check_storage(location: str, index: int, last: int) -> None:
    storage, found = wal.open_storage(location, registry=REGISTRY)
    with storage:
        assert found.snapshot == wal.SnapshotData(index, b"state %d" % index, b"about") and found.marker == Marker(
            index
        )
        assert (found.state, found.entries) == (Vote(last, 2), entries(index + 1, last))
        fill(storage, last + 1, last + 10)


def check_log(path: str, first: int, last: int) -> None:
    log, _, _, found = wal.read_wal(path, registry=REGISTRY)
    with log:
        assert found == entries(first, last) and log.entry(last) == found[-1]
        fill(log, last + 1, last + 10)


def check_restore(kind: str) -> None:
    wal.restore(url(f"{kind}-replica"), f"{kind}-restored")
    check_storage(f"{kind}-restored", 250, 300)
    wal.restore(url(f"{kind}-replica"), f"{kind}-earlier", to_index=200)
    check_storage(f"{kind}-earlier", 150, 200)


def check_replication_continues(kind: str) -> None:
    wal.restore(url(f"{kind}-replica"), f"{kind}-standby", take_over=True)
    check_storage(f"{kind}-standby", 250, 300)
    with wal.Replicator(f"{kind}-standby", url(f"{kind}-replica")) as replicator:
        replicator.sync()
    wal.restore(url(f"{kind}-replica"), f"{kind}-later")
    check_storage(f"{kind}-later", 250, 310)


def main(command: str, directory: str) -> int:
    if command == "make":
        os.mkdir(directory)
        os.chdir(directory)
        make("plain")
        make("packed", packed=True)
        storage, _ = wal.open_storage(url("remote"), registry=REGISTRY)
        with storage:
            fill(storage, 1, 100)
            snapshot(storage, 50)
            storage.truncate_before(51)
        return 0
    checks = [(check_storage, "remote", 50, 100)]
    for kind in "plain", "packed":
        checks += [(check_log, f"{kind}-truncated", 101, 295), (check_log, f"{kind}-reset", 1001, 1020)]
        checks += [
            (check_storage, f"{kind}-storage", 250, 300),
            (check_restore, kind),
            (check_replication_continues, kind),
        ]
    wrong = 0
    with tempfile.TemporaryDirectory() as scratch:
        os.chdir(shutil.copytree(directory, f"{scratch}/logs"))
        for check, name, *expected in checks:
            try:
                check(url(name) if name == "remote" else name, *expected)
            except Exception:
                wrong += 1
                print(f"WRONG {check.__name__} {name}: {traceback.format_exc(limit=-2)}")
        os.chdir("/")
    print(f"{len(checks) - wrong} of {len(checks)} checks of format 3 hold")
    return bool(wrong)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
