"""
Bugs planted in the library, one at a time: each must make a crash test fail.

A proof that cannot fail proves nothing. If you change what a bug patches, plant it again in the new code.
"""

from __future__ import annotations

import gc
import logging
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import wal
from crash.crashes import PATH, Watch, check
from crash.plan import SMALL, Plan, write
from crash.test_simulation import check_failed_sync
from support.damage import flipped, noise, overwrite, remove_footer
from support.frames import frames
from wal import Entry
from wal._core.recovery import opening
from wal._disk.files import CREATE, File, sync_directory
from wal._segments.directory import removal, repair
from wal._segments.directory.commit import PendingSave
from wal._segments.directory.directory import LogDirectory, first_needed, list_segments
from wal._segments.format import decoder as reader
from wal._segments.format import encoder as segment
from wal._segments.format import ending
from wal._segments.format.encoder import Encoder
from wal._storage import purge
from wal.testing import SimulatedDisk

pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")  # a bug can leave logs open

Proof = Callable[[Path], None]

# ------------------------------------------------------------------------------------------------- the proofs


def crashes(_: Path) -> None:
    """No crash of a simulated disk loses anything."""
    errors = []

    def check_and_keep_error(*arguments: Any) -> None:
        try:
            check(*arguments)
        except Exception as error:  # a Watch keeps only its text, but its class tells whether it is a detection
            errors.append(error)
            raise

    for seed in (0, 1):  # as in test_simulation.py
        plan = Plan(seed)
        with Watch(SimulatedDisk(), partial(check_and_keep_error, plan), subsets=0) as watch:
            write(PATH, plan, -1, 20, watch.report, sync=seed == 0, fs=watch.disk, **SMALL)
            watch.look()
        if errors:
            raise errors[0]


def failed_sync(_: Path) -> None:
    """Nothing that is acknowledged after a failed sync is lost."""
    for seed in range(10):
        check_failed_sync(seed)


def damage(path: Path) -> None:
    """A flipped bit in an acknowledged save is not mistaken for a torn write, even in the last save of a closed log."""
    with wal.WAL.create(path, b"node", **SMALL) as log:
        for index in range(1, 4):
            log.save(None, [Entry(index, b"save %d" % index)])
    (path / "live").unlink()  # the segment alone must show it
    (file,) = path.glob("*.wal")
    intact = file.read_bytes()
    for number in (3, 2):
        file.write_bytes(flipped(intact, 8 * intact.index(b"save %d" % number)))
        if number == 2:
            remove_footer(file)
        with pytest.raises(wal.CorruptionError) as caught:
            wal.read_wal(path)
        assert not isinstance(caught.value, wal.TornWriteError)


def torn_write(path: Path) -> None:
    """After a recovery, nothing is left of a long torn write: the next save would stand in front of it."""
    with wal.WAL.create(path) as log:
        log.save(None, [Entry(1)])
    (file,) = path.glob("*.wal")
    remove_footer(file)
    overwrite(file, frames(file)[-1].end, noise(1_000_000))
    log = wal.read_wal(path).wal
    with log:
        log.save(None, [Entry(2, bytes(50_000))])
        assert wal.WALReader(path).read_all().tail is None


def one_writer(path: Path) -> None:
    """A log that is open cannot be opened by another writer."""
    with wal.WAL.create(path), pytest.raises(wal.WALLockedError):
        wal.read_wal(path)


# --------------------------------------------------------------------------------------------------- the bugs

sync, encode = Encoder.sync, segment.encode


def nothing(*_: Any, **__: Any) -> None:
    """Do nothing."""


def footer_before_sync(self: Encoder) -> None:
    if not self.synced:
        self.file.write(*ending.footer(self.offset, self.crc))
    sync(self)


def retry_sync(self: Encoder) -> None:
    try:
        sync(self)
    except OSError:
        self._sync_errno = None
        sync(self)


def encode_each_record_as_a_save(saves: Any, *arguments: Any, **options: Any) -> Any:
    return encode([[record] for save in saves for record in save], *arguments, **options)


def sync_only_directories(self: SimulatedDisk, fd: int) -> None:
    if self._open[fd].is_directory:
        self._open[fd].sync()


class RightCRC(int):
    """A checksum that is never wrong."""

    def __ne__(self, _: object) -> bool:
        return False

    __hash__ = int.__hash__


def empty_backup(file: File, start: int, size: int) -> Path:
    with File(file.fs, file.path.with_name(f"{start}.broken"), CREATE) as backup:
        file.fs.fsync(backup.fd)
        sync_directory(file.fs, file.path.parent)
        return backup.path


def purge_newest_first(fs: Any, directory: Path, index: int) -> Sequence[str]:
    names = list_segments(fs, directory)
    for name in reversed(names[: first_needed(names, index) or 0]):
        fs.unlink(directory / str(name))
        sync_directory(fs, directory)
    return []


BUGS: dict[str, tuple[Proof, object, str, Any]] = {
    "a save is not synced": (crashes, SimulatedDisk, "fdatasync", nothing),
    "a save is acknowledged before it is written": (crashes, PendingSave, "wait", nothing),
    "each record is a save by itself": (crashes, segment, "encode", encode_each_record_as_a_save),
    "every save says that it was written after a sync": (
        crashes,
        segment,
        "encode",
        lambda saves, crc, **options: encode(saves, crc, **{**options, "synced": True}),
    ),
    "the footer is written before the last sync": (crashes, Encoder, "sync", footer_before_sync),
    "the directory is not synced": (crashes, LogDirectory, "sync", nothing),
    "a new segment and a full one are not synced": (crashes, SimulatedDisk, "fsync", sync_only_directories),
    "what is read at opening is not made durable": (crashes, opening, "rewrite_unsynced", nothing),
    "a torn write is not truncated": (torn_write, opening, "truncate_torn_write", nothing),
    "nothing is kept of a torn write": (crashes, repair, "_back_up", empty_backup),
    "a purge removes the newest segment first": (crashes, purge, "remove_segments", purge_newest_first),
    "a purge does not sync": (crashes, removal, "sync_directory", nothing),
    "after a failed sync, opening only syncs again": (
        failed_sync,
        opening,
        "rewrite_unsynced",
        lambda file, _: file.sync(),
    ),
    "a failed sync is tried again": (failed_sync, Encoder, "sync", retry_sync),
    "the checksum is ignored": (damage, reader, "extend", lambda crc, _: RightCRC(crc)),
    "a log that is closed gets no footer": (damage, Encoder, "write_footer", nothing),
    "no save says that it was written after a sync": (
        damage,
        segment,
        "encode",
        lambda saves, crc, **options: encode(saves, crc, **{**options, "synced": not crc}),
    ),
    "the log is not locked": (one_writer, LogDirectory, "_lock", nothing),
}


@pytest.mark.slow
@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found(
    bug: str, path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A proof must find wrong contents, damage or a lost log. Any other error is a mistake in the planted code."""
    caplog.set_level(logging.CRITICAL, logger="wal")
    proof, where, name, planted = BUGS[bug]
    monkeypatch.setattr(where, name, planted)
    with pytest.raises((AssertionError, wal.CorruptionError, wal.WALNotFoundError, pytest.fail.Exception)):
        proof(path)
    gc.collect()


@pytest.mark.parametrize("proof", [failed_sync, damage, torn_write, one_writer])
def test_without_a_bug_the_proofs_hold(proof: Proof, path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """The same proofs, on the library as it is. ``test_simulation.py`` has the crashes."""
    caplog.set_level(logging.CRITICAL, logger="wal")
    proof(path)
