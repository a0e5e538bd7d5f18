"""Repair truncates a torn write and keeps a copy, refuses other damage, and can be interrupted at any point."""

from __future__ import annotations

import errno
import logging
import os
import shutil
from collections.abc import Callable
from contextlib import nullcontext
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import Mock

import pytest

import wal
from support import frames
from support.damage import append, flip_bit, overwrite, remove_footer, truncate, zero
from support.faults import FaultyFileSystem
from support.formats import BOTH_FORMATS, ETCD_FORMAT
from support.interrupts import Interrupt
from support.logs import SMALL, Disk, files_in, segments, tree, untouched
from support.unsynced import UNSYNCED
from wal import CommitState, Entry, SnapshotMarker
from wal.testing import SimulatedDisk

pytestmark = BOTH_FORMATS

ACKNOWLEDGED = [Entry(index, b"acknowledged %d" % index) for index in range(1, 6)]
LAST_SAVE = [Entry(index, b"torn %d" % index * 30) for index in range(6, 9)]
HALF_A_HEAD = frames.segment([frames.FIRST_HEAD[:2]], has_save_marks=False)
UNKNOWN_FRAME = (16).to_bytes(8, "little") + b"?" * 16


class Torn(NamedTuple):
    """A log whose last save, from ``start`` to ``end`` of the last segment, is about to be damaged."""

    path: Path
    segment: Path
    start: int
    end: int


def make(path: Path, *, in_segment: int = 0, save_marks: bool = True) -> Torn:
    """Create a log of five acknowledged saves and a last one of four records."""
    options = {"segment_bytes": SMALL, "save_marks": save_marks, "replace": in_segment > 0}
    with wal.WAL.create(path, b"node", fs=UNSYNCED, **options) as log:
        for number in range(in_segment):
            log.save_entry([Entry(1, b"%d" % number * SMALL)])
        for entry in ACKNOWLEDGED:
            log.save(CommitState(entry.index), [entry])
        start = frames.frames(segments(path)[-1])[-1].end
        log.save(CommitState(8), LAST_SAVE)
    segment = segments(path)[-1]
    assert len(segments(path)) == in_segment + 1
    end = frames.frames(segment)[-1].end
    if save_marks:
        remove_footer(segment)
    return Torn(path, segment, start, end)


Damage = Callable[[Torn], None]


def keep(size: int, fill: bytes = b"") -> Damage:
    """Keep the first ``size`` bytes of the last save. After them comes ``fill``, and then zeros."""

    def damage(log: Torn) -> None:
        zero(log.segment, log.start + size, log.end)
        overwrite(log.segment, log.start + size, fill)

    return damage


TORN: dict[str, Damage] = {
    **{f"the file ends after {n} bytes": lambda log, n=n: truncate(log.segment, log.start + n) for n in (1, 7, 8, 9)},  # type: ignore[misc]
    "the file ends inside of the data": lambda log: truncate(log.segment, log.start + 100),
    "the file ends between two records": lambda log: truncate(log.segment, log.start + 360),
    "zeros after the first byte": keep(1),
    "zeros after the length": keep(8),
    "zeros inside of the data": keep(100),
    "garbage after the save": keep(100, b"\xa5" * 2500),
    "ones after the save": keep(100, b"\xff" * 2500),
    "garbage instead of the save": keep(0, b"\xa5" * 30),
    "a lost length": lambda log: zero(log.segment, log.start, log.start + 8),
    "a lost start": lambda log: zero(log.segment, log.start, log.start + 32),
    "a hole inside": lambda log: zero(log.segment, log.start + 128, log.start + 256),
    "a wrong checksum": lambda log: flip_bit(log.segment, 8 * (log.start + 60)),
    "an incomplete last record": lambda log: zero(log.segment, log.end - 8, log.end),
    "a length beyond the end": lambda log: overwrite(log.segment, log.start, (SMALL + 8).to_bytes(7, "little")),
}


def assert_continues(path: Path, before: list[Entry], **options: Any) -> None:
    """Check that a repaired log holds these entries, and can be appended to over several segments."""
    more = [Entry(before[-1].index + 1 + n, b"more" * n * 300) for n in range(4)]
    log, *_, found = wal.read_wal(path, segment_bytes=SMALL, fs=UNSYNCED, replace=True, **options)
    with log:
        assert log.repaired is None
        assert found == before
        for entry in more:
            log.save_entry([entry])
        log.save(CommitState(1), [more[0]])
    assert wal.WALReader(path).read_all() == (b"node", CommitState(1), [*before, more[0]], None)


# -------------------------------------------------------------------------------------------- what is truncated


def test_a_torn_write_is_truncated_and_kept(path: Path) -> None:
    """By ``repair`` and by opening the log, in any segment. After it, there are zeros, and the log continues."""
    for number, (name, damage) in enumerate(TORN.items()):
        log = make(path / name, in_segment=2 * (number % 2))
        damage(log)
        before = log.segment.read_bytes()
        torn = before[log.start :].rstrip(b"\0")
        tail = wal.WALReader(log.path).read_all().tail
        plan = wal.repair(log.path, dry_run=True)
        assert log.segment.read_bytes() == before

        if number % 3:
            report = wal.repair(log.path)
        else:
            opened, metadata, state, entries = wal.read_wal(log.path, segment_bytes=SMALL, fs=UNSYNCED)
            with opened:
                assert (metadata, state, entries) == (b"node", CommitState(5), ACKNOWLEDGED), name
            assert opened.repaired
            report = opened.repaired

        assert tail
        assert (report.path, report.offset, report.reason) == (tail.path, tail.offset, tail.reason)
        assert (report.path, report.offset, report.bytes_cut) == (log.segment, log.start, len(torn)), name
        assert (plan.path, plan.offset, plan.bytes_cut, plan.reason) == (
            report.path,
            report.offset,
            report.bytes_cut,
            report.reason,
        )
        assert plan.backup is None
        assert report.backup
        assert report.backup.name.startswith(log.segment.name)
        assert report.backup.read_bytes() == torn
        assert files_in(log.path) == sorted([*segments(log.path), report.backup])
        after = log.segment.read_bytes()
        assert after[: log.start] == before[: log.start]
        if number % 3:  # a closed log has a footer
            assert after[log.start :] == b""
            again = wal.repair(log.path)
            assert (again.offset, again.bytes_cut, again.backup) == (log.start, 0, None)
        assert_continues(log.path, ACKNOWLEDGED)


def test_an_undamaged_log_is_left_alone(path: Path) -> None:
    log = make(path)
    before = untouched(path)
    disk = Disk()
    for force in (False, True):
        report = wal.repair(path, force=force, fs=disk)
        assert (report.path, report.offset, report.bytes_cut, report.backup) == (log.segment, log.end, 0, None)
    assert untouched(path) == before
    assert not disk.of("pwrite", "truncate", "rename", "unlink")


def test_a_repair_needs_no_record_classes(path: Path) -> None:
    class Refusing(Entry):
        @classmethod
        def unmarshal(cls, data: bytes) -> Refusing:
            raise AssertionError

    log = make(path)
    keep(100)(log)
    wal.register_record(wal.RecordType.ENTRY, Refusing)
    assert wal.repair(path).offset == log.start


def test_a_repair_is_logged(path: Path, caplog: pytest.LogCaptureFixture) -> None:
    log = make(path)
    keep(100)(log)
    with caplog.at_level(logging.WARNING, "wal"):
        report = wal.repair(path)
    (record,) = caplog.records
    assert report.backup
    for fact in (log.segment, report.bytes_cut, report.offset, report.reason, report.backup.name):
        assert str(fact) in record.getMessage()


def test_the_copy_is_private_and_never_overwritten(path: Path) -> None:
    log = make(path)
    whole = log.segment.read_bytes()
    copies = {}
    umask = os.umask(0)
    try:
        for size in (100, 200, 300, 104):
            log.segment.write_bytes(whole)
            keep(size)(log)
            report = wal.repair(path)
            assert report.backup not in copies
            copies[report.backup] = whole[log.start : log.start + size].rstrip(b"\0")
    finally:
        os.umask(umask)
    assert {copy: copy.read_bytes() for copy in path.glob("*.broken")} == copies
    if os.name == "posix":
        assert {copy.stat().st_mode & 0o777 for copy in path.glob("*.broken")} == {0o600}


# ------------------------------------------------------------------------------------------------ interruptions


def repair(path: Path, fs: FaultyFileSystem) -> None:
    wal.repair(path, fs=fs)


def read_and_close(path: Path, fs: FaultyFileSystem) -> None:
    log = wal.read_wal(path, fs=fs).wal
    fs.faults.clear()
    log.close()


def test_the_copy_is_durable_before_the_log_is_truncated(path: Path) -> None:
    for how in (repair, read_and_close):
        log = make(path / how.__name__)
        keep(100)(log)
        disk = Disk()
        how(log.path, disk)
        segment, directory = str(log.segment), str(log.path)
        (copy,) = map(str, log.path.glob("*.broken"))
        calls = disk.of("pwrite", "truncate", "fsync", "rename", "unlink")
        first = calls.index(("pwrite", copy))
        assert calls[first : first + 5] == [
            ("pwrite", copy),
            ("fsync", copy),
            ("fsync", directory),
            ("truncate", segment),
            ("fsync", segment),
        ]


@pytest.mark.slow
def test_a_repair_that_fails_at_any_call_can_be_repeated(path: Path) -> None:
    """A call fails once, or the disk is gone from there on. No save is lost, and the copy is complete or not there."""
    log = make(path)
    keep(400)(log)
    torn = log.segment.read_bytes()
    original = path.with_name("torn")
    shutil.copytree(path, original)
    for how, persistent in [(repair, False), (repair, True), (read_and_close, False), (read_and_close, True)]:
        for number in count(1):
            shutil.rmtree(path)
            shutil.copytree(original, path)
            disk = Disk()
            disk.short_writes = 150
            disk.fail("any", number=number, persistent=persistent, error=(errno.EIO, errno.ENOSPC)[number % 2])
            try:
                how(path, disk)
            except OSError:
                assert not disk.open_descriptors
            else:
                break
            if not disk.of("truncate"):
                assert log.segment.read_bytes() == torn
            assert wal.WALReader(path).read_all().entries == ACKNOWLEDGED
            wal.repair(path)
            assert wal.WALReader(path).read_all().entries == ACKNOWLEDGED
            assert log.segment.read_bytes()[: log.start] == torn[: log.start]
            assert torn[log.start : log.end].rstrip(b"\0") in [copy.read_bytes() for copy in path.glob("*.broken")]
            assert not persistent or len(list(path.glob("*.broken"))) <= 2
        assert number > 20


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.slow
def test_ctrl_c_at_any_point_of_a_repair_releases_the_lock(path: Path) -> None:
    log = make(path)
    keep(100)(log)
    whole = log.segment.read_bytes()
    with Interrupt(0) as interrupt:
        wal.repair(path, fs=UNSYNCED)
    locked = []
    for number in interrupt.different:
        log.segment.write_bytes(whole)
        for copy in path.glob("*.broken"):
            copy.unlink()
        try:
            with Interrupt(number):
                wal.repair(path, fs=UNSYNCED)
        except KeyboardInterrupt:
            pass
        try:
            wal.repair(path, fs=UNSYNCED)
        except wal.WALLockedError:
            locked.append(interrupt.places[number - 1])
    assert locked == []
    assert len(interrupt.different) > 100


# ---------------------------------------------------------------------------------------------- what is refused


def make_five(path: Path) -> list[Path]:
    """Create a log of five segments with about ten saves each."""
    with wal.WAL.create(path, b"node", segment_bytes=SMALL, fs=UNSYNCED) as log:
        for index in range(1, 49):
            log.save(CommitState(index), [Entry(index, b"%02d" % index * 175)])
    assert len(segments(path)) == 5
    return segments(path)


REFUSED: dict[str, Callable[[list[Path]], None]] = {
    "a flipped bit in the second segment": lambda files: flip_bit(files[1], 8 * 1000),
    "a short second segment": lambda files: truncate(files[1], 3000),
    "a short last but one": lambda files: truncate(files[3], files[3].stat().st_size - 8),
    "a lost head of the second segment": lambda files: zero(files[1], 0, 8),
    "an empty third segment": lambda files: truncate(files[2], 0),
    "bytes after the second segment": lambda files: append(files[1], b"rubbish!"),
    "a missing segment": lambda files: files[2].unlink(),
    "a flipped bit in the last head": lambda files: flip_bit(files[4], 8 * 20),
    "a flipped bit in the first head": lambda files: flip_bit(files[0], 8 * 20),
}
FORCED: dict[str, Callable[[list[Path]], None]] = {
    "a flipped bit in the last segment": lambda files: flip_bit(files[4], 8 * 600),
    "a lost sector in the last segment": lambda files: zero(files[4], 512, 1024),
}


# Reported in https://github.com/prometheus/prometheus/issues/13152: A repair deleted all segments after the damage.
def test_damage_to_acknowledged_saves_is_refused(path: Path) -> None:
    """Every segment stays as it is. ``force`` does not remove a segment that has records, either."""
    for name, damage in (REFUSED | FORCED).items():
        damage(make_five(path / name))
        before = untouched(path / name)
        for force in (False, True) if name in REFUSED else (False,):
            for dry_run in (False, True):
                with pytest.raises(wal.CorruptionError) as caught:
                    wal.repair(path / name, force=force, dry_run=dry_run)
                assert type(caught.value) is wal.CorruptionError
        with pytest.raises(wal.CorruptionError):
            wal.WAL.open(path / name)
        assert untouched(path / name) == before


def test_force_truncates_the_last_segment_at_the_damage(path: Path) -> None:
    """The acknowledged saves after it are in the copy."""
    for name, damage in FORCED.items():
        *_, last = make_five(path / name)
        damage(segments(path / name))
        before = last.read_bytes()
        with pytest.raises(wal.CorruptionError) as caught:
            wal.WALReader(path / name).read_all()

        report = wal.repair(path / name, force=True)

        assert (report.path, report.offset <= caught.value.offset) == (last, True)
        assert report.backup
        assert report.backup.read_bytes() == before[report.offset :].rstrip(b"\0")
        assert last.read_bytes() == before[: report.offset]
        assert 40 < len(caught.value.entries) < 48
        assert_continues(path / name, list(caught.value.entries))


@ETCD_FORMAT
def test_a_torn_log_of_a_go_program_says_how_to_repair_it(path: Path) -> None:
    """Without save marks, a crash within one save of several records cannot be told from damage."""
    log = make(path, save_marks=False)
    zero(log.segment, log.start, log.start + 16)
    for call in (wal.repair, wal.read_wal, wal.verify):
        with pytest.raises(wal.CorruptionError, match=r"Go program.*repair\(path, force=True\)") as caught:
            call(path)
        assert (caught.value.path, caught.value.offset) == (log.segment, log.start)
    assert wal.repair(path, force=True).offset == log.start
    assert_continues(path, ACKNOWLEDGED, save_marks=False)


def test_a_log_in_use_is_not_repaired(path: Path) -> None:
    log = make(path)
    with wal.WAL.open(path):
        for force in (False, True):
            with pytest.raises(wal.WALLockedError):
                wal.repair(path, force=force)
        assert wal.repair(path, dry_run=True).bytes_cut == 0
    assert wal.repair(path).offset == log.end


def test_a_log_that_is_open_for_values_is_not_repaired(path: Path) -> None:
    """Its writers lock it only while they append."""
    with wal.open(path) as log:
        for value in b"first", b"second", b"third":
            log.append(value)
        (segment,) = segments(path)
        overwrite(segment, segment.read_bytes().index(b"second"), b"?")
        for force in (False, True):
            with pytest.raises(wal.WALLockedError, match="Close it there first"):
                wal.repair(path, force=force)
        assert log.append(b"fourth") == 4
    assert wal.repair(path, force=True).bytes_cut > 0
    with wal.open(path) as log:
        assert list(log) == [(1, b"first")]


def test_there_must_be_a_log(path: Path) -> None:
    for there in (False, True):
        if there:
            path.mkdir()
        for dry_run in (False, True):
            with pytest.raises(wal.WALNotFoundError):
                wal.repair(path, dry_run=dry_run)
        assert tree(path.parent) == ({"wal": None} if there else {})


def test_opening_repairs_at_a_snapshot_and_releases_everything_after_an_error(path: Path) -> None:
    make(path)
    with wal.WAL.open(path, fs=UNSYNCED) as opened:
        opened.save_snap(SnapshotMarker(7))
    remove_footer(segments(path)[-1])
    append(segments(path)[-1], b"rubbish!")
    before = untouched(path)
    fs = FaultyFileSystem()
    with pytest.raises(wal.SnapshotNotFoundError):
        wal.read_wal(path, SnapshotMarker(3), fs=fs)
    assert not fs.open_descriptors
    assert untouched(path) == before
    repaired, *_, entries = wal.read_wal(path, SnapshotMarker(7))
    repaired.close()
    assert repaired.repaired
    assert entries == LAST_SAVE[-1:]


@pytest.mark.parametrize("error", [errno.EIO, errno.ENOSPC, errno.EDQUOT])
@pytest.mark.parametrize("how", [wal.repair, wal.open])
def test_only_opening_values_on_a_full_disk_truncates_without_a_copy(path: Path, how: Callable, error: int) -> None:
    wal.open(path).close()
    append(segments(path)[0], b"torn")
    disk = Disk()
    disk.copy_permissions = Mock(side_effect=OSError(error, "the copy fails"))
    may_skip = how is wal.open and error != errno.EIO
    with nullcontext() if may_skip else pytest.raises(OSError, match="the copy fails"):
        how(path, fs=disk).close()
    assert (b"torn" in segments(path)[0].read_bytes()) != may_skip
    assert not list(path.glob("*.broken"))


@pytest.mark.parametrize(
    ("content", "is_removed"),
    [(b"", True), (bytes(99), True), (HALF_A_HEAD, True), (UNKNOWN_FRAME[:-1], True), (UNKNOWN_FRAME, False)],
    ids=["nothing", "zeros", "half a head", "part of a frame", "a whole frame"],
)
def test_force_durably_removes_a_segment_without_a_head_unless_it_has_a_frame(content: bytes, is_removed: bool) -> None:
    name = f"{0:016x}-{0:016x}.wal"
    disk = SimulatedDisk({name: content})
    with nullcontext() if is_removed else pytest.raises(wal.CorruptionError):
        assert wal.repair(disk.top, force=True, fs=disk).backup
    assert (name in disk.synced_files()) != is_removed


def test_a_loss_that_was_accepted_is_not_reported_again_after_a_power_cut(caplog: pytest.LogCaptureFixture) -> None:
    disk = SimulatedDisk()
    with wal.open(path := disk.top / "log", fs=disk) as log:
        log.append(b"lost")
    files, name = disk.files(), f"log/{0:016x}-{0:016x}.wal"
    disk = SimulatedDisk(files | {name: files[name][: frames.frames(files[name])[-1].offset]})
    assert wal.repair(path, force=True, fs=disk).backup is None
    assert "0 bytes are removed" in caplog.text
    assert wal.repair(path, fs=SimulatedDisk(disk.synced_files())).reason == "nothing to repair"
