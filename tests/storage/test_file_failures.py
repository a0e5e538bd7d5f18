"""A storage in a directory: the order of its steps, I/O errors, and signals."""

from __future__ import annotations

import errno
import os
import shutil
import signal
from contextlib import suppress
from itertools import count
from pathlib import Path
from types import FrameType

import pytest

import wal
from support.damage import append, truncate
from support.directories import copy_directory
from support.formats import BOTH_FORMATS
from support.logs import Disk
from support.storages import Held, entries, entry, grow, grown, open_storage, reopened, snapshot, snapshot_file
from wal import Retention

pytestmark = BOTH_FORMATS


# Reported in https://github.com/etcd-io/etcd/issues/22314: The log referred to a snapshot that had vanished.
@pytest.mark.parametrize("sync", [True, False], ids=["sync", "no sync"])
def test_every_step_is_durable_before_the_next(path: Path, sync: bool) -> None:
    """First the snapshot, then its marker. Then older snapshots are removed, and then the segments that they needed."""
    fs = Disk()
    storage, _ = open_storage(path, fs, retention=Retention(1), sync=sync)
    with storage:
        grow(storage, 14, 3)
        fs.calls.clear()
        storage.save_snap(snapshot(14))
        storage.release(snapshot(14))
    calls = [(call, os.path.relpath(where, path)) for call, where in fs.of("fsync", "fdatasync", "rename", "unlink")]
    old, new = f"{3:016x}-{14:016x}.wal", f"{4:016x}-{15:016x}.wal"

    file = f"{14:016x}.snap.tmp"
    start = calls.index(("fsync", file))
    assert calls[start : start + 12] == [
        *[("fsync", file), ("rename", file), ("fsync", ".")],
        *[("fsync", old), ("fsync", f"{new}.tmp"), ("rename", f"{new}.tmp"), ("fsync", ".")],
        ("fdatasync", new),  # the marker
        *[("unlink", f"{3:016x}.snap"), ("fsync", ".")],
        *[("unlink", f"{0:016x}-{0:016x}.wal"), ("fsync", ".")],
    ]
    assert calls[-1] == ("fdatasync", new)


def test_a_snapshot_that_was_not_saved_can_be_saved_again(tmp_path: Path) -> None:
    """If any call fails, the one before is recovered, or the new one if only the last sync has failed."""
    for number in count(1):
        path, fs = tmp_path / str(number), Disk()
        storage, _ = open_storage(path, fs, retention=Retention(1))
        failure = None
        with storage:
            grow(storage, 8, 3)
            fs.fail("any", number=number, error=errno.ENOSPC)
            try:
                storage.save_snap(snapshot(8))
            except (OSError, wal.WALFailedError) as error:
                failure = error
            is_done = bool(fs.faults)
            fs.faults.clear()
            if failure and not isinstance(failure, wal.WALFailedError):
                copy = copy_directory(path, tmp_path / f"{number} copy")
                assert reopened(copy).snapshot == snapshot(3)
                storage.save_snap(snapshot(8))
        assert not fs.open_descriptors
        recovered = reopened(path)
        assert recovered.snapshot == snapshot(8) or isinstance(failure, wal.WALFailedError)
        assert recovered.skipped == ()
        if is_done:
            break
    assert number > 10


@pytest.mark.slow(everywhere=True)
def test_a_failed_open_loses_nothing(tmp_path: Path) -> None:
    """Whichever call fails, everything is closed, and the next one finds the same. Also if there was no storage yet."""
    original = grown(tmp_path / "original", 20, 5, 15)
    (original / f"{16:016x}.snap.tmp").write_bytes(b"half of it")
    *_, last = wal.WALReader(original)
    truncate(last.path, last.offset + 9)
    append(last.path, b"torn")
    for expected in (Held(snapshot(15), 19, tuple(entries(16, 19))), Held()):
        for number in count(1):
            path, fs = tmp_path / f"{number} {expected.committed}", Disk()
            if expected.committed:
                shutil.copytree(original, path)
            fs.fail("any", number=number)
            with suppress(OSError, wal.WALError):
                storage, recovered = open_storage(path, fs)
                is_done = bool(fs.faults)
                fs.faults.clear()
                storage.close()
                assert Held.of(recovered) == expected
                if is_done:
                    break
            assert not fs.open_descriptors, fs.trace
            assert Held.of(reopened(path)) == expected


def test_a_storage_that_has_stopped_touches_no_file(path: Path) -> None:
    """Neither snapshots nor segments are written or removed after ``close``, or after a failure."""
    for fails, error in ((False, wal.WALClosedError), (True, wal.WALFailedError)):
        fs = Disk()
        storage, _ = open_storage(path, fs, retention=Retention(1))
        with suppress(wal.WALFailedError), storage:
            grow(storage, storage.last_index + 5)
            index = storage.last_index
            storage.save_snap(snapshot(index - 1))
            if fails:
                fs.fail("fdatasync")
                with pytest.raises(wal.WALFailedError):
                    storage.save_entry([entry(index + 1)])
            else:
                storage.close()
            fs.trace.clear()
            for call in (storage.save_snap, storage.release):
                with pytest.raises(error):
                    call(snapshot(index))
            assert fs.trace == []


def test_a_signal_handler_can_close_a_storage_that_saves_a_snapshot(path: Path) -> None:
    """The snapshot is saved, or an error says that it was not."""

    class Signalled(Disk):
        def rename(self, old: Path, new: Path) -> None:
            super().rename(old, new)
            if new == snapshot_file(path, 5):
                signal.raise_signal(signal.SIGTERM)

    def stop(_: int, __: FrameType | None) -> None:
        with pytest.raises(wal.IndexOrderError):
            storage.save_snap(snapshot(2))
        storage.close()

    storage, _ = open_storage(path, Signalled())
    before = signal.signal(signal.SIGTERM, stop)
    try:
        grow(storage, 5, 3)
        with pytest.raises(wal.WALClosedError):
            storage.save_snap(snapshot(5))
    finally:
        signal.signal(signal.SIGTERM, before)

    assert Held.of(reopened(path)) == Held(snapshot(3), 5, tuple(entries(4, 5)))
