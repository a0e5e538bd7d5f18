"""The high-water mark: its format, and tables of what it means if a log ends before it or after it."""

import errno
import os
import struct
from contextlib import nullcontext
from functools import partial
from unittest.mock import Mock
from zlib import crc32

import pytest

import wal
from support.damage import append, flipped, overwrite, zero
from support.frames import frames
from support.logs import SMALL, Disk, segments
from support.races import just_before
from wal._disk import processes
from wal._disk.files import CREATE, OPERATING_SYSTEM, READ, File
from wal._segments.directory import findings, high_water
from wal._segments.directory.directory import list_segments
from wal._segments.directory.findings import CutRecordError, LostSavesError, judge_end
from wal._segments.directory.high_water import live
from wal._segments.directory.high_water.format import FAILED, NOTHING, OPEN, OWNED, UNSYNCED
from wal._segments.format.decoder import Decoder
from wal._segments.format.ending import footer

BOOT, EARLIER_BOOT = 77, 76


@pytest.fixture(autouse=True)
def _boot(monkeypatch):
    monkeypatch.setattr(processes, "boot_id", lambda: BOOT)


def encoded(mark, magic=b"waltail1"):
    fields = struct.pack("<8s11Q192s", magic, *mark[:-1])
    return fields + struct.pack("<IQQ", crc32(fields), mark.synced_end, crc32(fields) ^ mark.synced_end)


def change_mark(file, **fields):
    overwrite(file, 0, encoded(high_water.read_high_water_mark(file)._replace(**fields)))


def killed_log(path, name, size=100):
    """Leave three saves as a killed writer does. Return the mark in the file ``name`` after each."""
    marks = []
    create = wal.WAL.create if name == "live" else partial(wal.Log, codec=None)
    with create(path, segment_bytes=SMALL) as log:
        for index in 1, 2, 3:
            log.save(None, [wal.Entry(index, b"x" * size)]) if name == "live" else log.append(b"x" * size)
            marks.append(high_water.read_high_water_mark(path / name))
    zero(segments(path)[-1], marks[-1].end, segments(path)[-1].stat().st_size)
    overwrite(path / name, 0, encoded(marks[-1]))
    return marks


@pytest.mark.parametrize(("flags", "assumed_synced"), [(OWNED, 800), (UNSYNCED, 0), (FAILED, 0)])
def test_a_damaged_mark_is_never_believed(flags, assumed_synced):
    """Without an intact ``synced_end``, the flags say how much was synced."""
    mark, decode = NOTHING._replace(end=800, flags=flags, synced_end=400), high_water.decode_high_water_mark
    data = encoded(mark)
    assert decode(data) == mark
    assert decode(encoded(mark, b"waltail2")) is None
    for at in range(len(data)):
        expected = None if at < len(data) - 16 else mark._replace(synced_end=assumed_synced)
        assert decode(flipped(data, 8 * at)) == expected, at
        if any(data[at:]):
            assert decode(data[:at]) == expected, at


@pytest.mark.parametrize(("sync_s", "bucket"), [(0.0, 0), (3e-6, 2), (4.0, 22), (5.0, 23), (10.0, 23), (1000.0, 23)])
def test_a_mark_keeps_every_field_when_the_log_fails(tmp_path, sync_s, bucket):
    needed = 9 << high_water.NEEDED_SHIFT
    with File(OPERATING_SYSTEM, tmp_path / "tail", CREATE) as file:
        writer = high_water.HighWaterWriter(file)
        writer.segment, writer.entry, writer.flags, writer.synced_end = (1, 2), 5, needed | OPEN, 400
        for _ in range(300):
            writer.publish(800, 6, sync_s, time_ns=7, crc=4, zeros_end=900)
        latencies = struct.pack("<24Q", *(300 if each == bucket else 0 for each in range(24)))
        flags, synced_end = (needed | OPEN, 800) if sync_s else (needed | OPEN | UNSYNCED, 400)
        mark = high_water.read_high_water_mark(file.path)
        assert mark == (1, 2, 800, 4, 5, 6, 900, flags, os.getpid(), 7, BOOT, latencies, synced_end)
        high_water.publish_failure(file, encoded(mark), OWNED)
        assert high_water.read_high_water_mark(file.path) == mark._replace(flags=needed | FAILED | OWNED)


WHOLE, TORN, CUT, LOST = type(None), wal.TornWriteError, CutRecordError, LostSavesError

SHORTFALLS = [  # the mark's file, what is in place of the last save, the circumstances, and the finding
    ("live", "zeros", "", LOST),
    ("live", "zeros", "unsynced", WHOLE),
    ("live", "zeros", "unsynced current", LOST),
    ("live", "zeros", "unsynced later-segment", LOST),
    ("live", "zeros", "rebooted once-unsynced", LOST),
    ("live", "zeros", "closed", LOST),
    ("live", "zeros", "copied", WHOLE),
    ("live", "zeros", "copied failed", LOST),
    ("live", "zeros", "copied failed never-synced later-segment", WHOLE),
    ("live", "8 zeros", "copied", WHOLE),
    ("live", "nothing", "copied", LOST),
    ("live", "nothing", "oldest-format once-unsynced", LOST),
    ("live", "nothing", "oldest-format once-unsynced rebooted", WHOLE),
    ("live", "nothing", "other-kind", WHOLE),
    ("live", "half", "", CUT),
    ("live", "half", "unsynced", TORN),
    ("live", "half", "current", LOST),
    ("live", "half", "later-segment", LOST),
    ("live", "half", "shorter", LOST),
    ("live", "half zeroed", "", LOST),
    ("live", "half zeroed", "copied", LOST),
    ("live", "flipped type", "", wal.CorruptionError),
    ("live", "footer", "", LOST),
    ("live", "footer", "closed", WHOLE),
    ("live", "footer", "later-segment", WHOLE),
    ("tail", "zeros", "", LOST),
    ("tail", "zeros", "unsynced", WHOLE),
    ("tail", "zeros", "rebooted", WHOLE),
    ("tail", "zeros", "rebooted current", LOST),
    ("tail", "zeros", "rebooted failed", LOST),
    ("tail", "zeros", "rebooted closed", LOST),
    ("tail", "8 zeros", "rebooted", WHOLE),
    ("tail", "nothing", "rebooted", LOST),
    ("tail", "nothing", "rebooted later-segment", WHOLE),
    ("tail", "nothing", "other-kind", WHOLE),
    ("tail", "half", "rebooted", LOST),
    ("tail", "half", "unsynced", TORN),
]


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("name", "rest", "circumstances", "expected"), SHORTFALLS)
def test_what_it_means_that_a_log_ends_before_its_mark(path, name, rest, circumstances, expected):
    _, before, mark = killed_log(path, name)
    [segment] = segments(path)
    kept, last = segment.read_bytes()[: before.end], segment.read_bytes()[before.end : mark.end]
    closing, offset = footer(before.end, frames(kept)[-1].crc)
    rests = {
        "nothing": b"",
        "8 zeros": bytes(8),
        "zeros": bytes(1000),
        "half": last[:60],
        "half zeroed": last[:60].ljust(len(last), b"\0"),
        "flipped type": flipped(last, 78),
        "footer": bytes(offset - before.end) + closing,
    }
    changes = {
        "unsynced": {"flags": UNSYNCED, "synced_end": before.end},
        "never-synced": {"synced_end": 0},
        "once-unsynced": {"latencies": b"\1"},
        "failed": {"flags": FAILED},
        "closed": {"flags": 0, "zeros_end": mark.end},
        "rebooted": {"boot": EARLIER_BOOT},
        "copied": {"entry": mark.entry ^ 1 << 40},
        "oldest-format": {"entry": mark.value},
        "later-segment": {"sequence": 1},
        "shorter": {"end": mark.end - 8},
    }
    segment.write_bytes(kept + rests[rest])
    for word in circumstances.split():
        if word == "other-kind":
            (path / name).rename(path / ("tail" if name == "live" else "live"))
        elif word != "current":
            change_mark(path / name, **changes[word])
    with File(OPERATING_SYSTEM, segment, READ) as file:
        list(decoder := Decoder(file.read, file.size()))
        assert type(judge_end(file, decoder, is_last=True, is_current="current" in circumstances)) is expected


@pytest.mark.parametrize("size", range(100, 108))
def test_a_cut_inside_the_last_record_is_recognized_whatever_its_padding(path, size):
    *_, mark = killed_log(path, "live", size)
    os.truncate(segments(path)[0], mark.end - 20)
    assert wal.inspect(path).damage is None
    change_mark(path / "live", end=mark.end + 8)
    assert isinstance(wal.inspect(path).damage, LOST)


@pytest.mark.parametrize(
    ("published", "size", "boots", "flags", "visible", "syncs"),
    [
        (3, 100, (BOOT, BOOT), 0, 3, False),
        (2, 100, (BOOT, BOOT), 0, 2, False),  # the writer was killed before it acknowledged the last save
        (1, 100, (BOOT, BOOT), 0, 3, True),  # no writer leaves two such saves, so the mark is outdated
        (2, SMALL, (BOOT, BOOT), 0, 3, True),  # a head counts as a save
        (1, SMALL, (BOOT, BOOT), 0, 3, True),
        (3, 100, (EARLIER_BOOT, BOOT), OWNED, 3, False),
        (2, 100, (EARLIER_BOOT, BOOT), 0, 3, True),
        (2, 100, (EARLIER_BOOT, BOOT), FAILED, 3, True),
        (2, 100, (EARLIER_BOOT, BOOT), UNSYNCED, 3, False),
        (2, 100, (0, 0), OWNED, 3, True),  # a system without boot ids
        (2, 100, (0, 0), FAILED, 2, False),
    ],
)
def test_what_a_reader_returns_after_the_mark(path, monkeypatch, published, size, boots, flags, visible, syncs):
    mark = killed_log(path, "tail", size)[published - 1]
    overwrite(path / "tail", 0, encoded(mark._replace(boot=boots[0], flags=flags)))
    monkeypatch.setattr(processes, "boot_id", lambda: boots[1])
    with wal.open(path, "r", fs=(disk := Disk())) as reader:
        assert len(list(reader)) == visible
    assert {file for _, file in disk.of("fdatasync")} == ({str(segments(path)[-1])} if syncs else set())


def test_a_reader_returns_no_save_that_it_could_not_make_durable(path):
    overwrite(path / "tail", 0, encoded(killed_log(path, "tail")[0]))
    disk = Disk()
    for error in errno.EIO, TimeoutError():
        disk.fail("fdatasync", error=error)
        with pytest.raises(OSError):
            high_water.published(path, fs=disk)
    disk.fail("fdatasync", error=errno.EROFS)  # nothing is unsynced on a read-only volume
    assert high_water.published(path, fs=disk) is None


@pytest.mark.parametrize("change", [{"flags": UNSYNCED}, {"end": 2000}, {"end": 0}])
def test_after_a_reboot_a_mark_counts_only_at_the_end_of_a_synced_save(path, change):
    killed_log(path, "tail")
    change_mark(path / "tail", boot=EARLIER_BOOT, **change)
    assert high_water.published(path) is None


@pytest.mark.parametrize("is_optional", [False, True])
def test_only_a_disk_error_in_an_optional_mark_is_ignored(tmp_path, is_optional):
    with File(disk := Disk(), tmp_path / "mark", CREATE) as file:
        writer = high_water.HighWaterWriter(file)
        writer.is_optional = is_optional
        for error in errno.EIO, TimeoutError():
            disk.fail("pwrite", error=error)
            with nullcontext() if is_optional and error == errno.EIO else pytest.raises(OSError):
                writer.publish(800, 1, None)
        disk.fail("pwrite")
        for _ in "ignored", "written":
            high_water.publish_failure(file, None)
        assert high_water.read_high_water_mark(file.path).flags == FAILED


def test_only_a_disk_error_in_reading_live_is_ignored(path, monkeypatch):
    monkeypatch.setattr(live, "read_high_water_mark", read := Mock(side_effect=OSError(errno.EIO, "")))
    wal.WAL.create(path).close()
    assert high_water.read_live_mark(OPERATING_SYSTEM, path) is None
    read.side_effect = TimeoutError
    with pytest.raises(TimeoutError):
        high_water.read_live_mark(OPERATING_SYSTEM, path)


def test_statistics_outlive_a_writer_but_not_a_reboot(path):
    first, _, last = killed_log(path, "live")
    assert high_water.read_live(path.parent) is None
    with wal.WAL.open(path):
        change_mark(path / "live", boot=EARLIER_BOOT)  # as from another container
        assert high_water.read_live(path).latencies == last.latencies
        assert not high_water.is_outdated(path, first)
        assert high_water.is_outdated(path, first._replace(flags=OWNED))
    assert last.time_ns and last.zeros_end == last.end
    assert high_water.read_live(path) == last._replace(flags=OWNED)
    change_mark(path / "live", boot=EARLIER_BOOT)
    assert high_water.read_live(path) is None


@pytest.mark.parametrize("change", [{"sequence": 1}, {"crc": 1}, {"end": 2000}, {"flags": FAILED}, "garbage", "gone"])
def test_a_scan_is_skipped_only_if_the_footer_confirms_the_mark(path, change):
    wal.WAL.create(path, b"node").close()
    closed_end = partial(findings.find_closed_end, OPERATING_SYSTEM, path, list_segments(OPERATING_SYSTEM, path))
    assert closed_end()
    if change == "garbage":
        overwrite(segments(path)[0], 2000, b"?")
    elif change == "gone":
        (path / "live").unlink()
    else:
        change_mark(path / "live", **change)
    assert closed_end() is None


@pytest.mark.parametrize(("value", "latencies", "is_lost"), [(0, b"", False), (3, b"", True), (0, b"\1", True)])
def test_a_log_without_segments_is_lost_if_it_had_any_save(tmp_path, value, latencies, is_lost):
    (tmp_path / "live").write_bytes(encoded(NOTHING._replace(value=value, latencies=latencies)))
    with pytest.raises(LOST if is_lost else wal.WALNotFoundError):
        wal.WALReader(tmp_path, wal.SnapshotMarker(0)).read_all()


@pytest.mark.parametrize(
    ("needed", "circumstance", "is_lost"),
    [
        (1, "", True),
        (2, "", False),
        (1, "torn", True),
        (1, "torn, rebooted", False),
        pytest.param(1, "torn, rebooted, open", True, marks=pytest.mark.posix("writing to a locked file")),
        (1, "repaired meanwhile", False),
    ],
)
def test_what_it_means_that_a_queue_starts_at_index_2(path, monkeypatch, needed, circumstance, is_lost):
    *_, mark = killed_log(path, "tail", SMALL)
    segments(path)[0].unlink()
    with wal.open(path) if "open" in circumstance else nullcontext():
        boot = EARLIER_BOOT if "rebooted" in circumstance else BOOT
        change_mark(path / "tail", flags=needed << high_water.NEEDED_SHIFT, boot=boot)
        if "torn" in circumstance:
            overwrite(segments(path)[-1], mark.end, b"?")
        if "repaired" in circumstance:
            just_before(monkeypatch, findings, "is_latest", (path / "tail").unlink)
        with pytest.raises(findings.LostJobsError) if is_lost else nullcontext():
            findings.segments_after(OPERATING_SYSTEM, path, None)


@pytest.mark.parametrize("size", [100, SMALL], ids=["same segment", "new segment"])
@pytest.mark.parametrize("saves", [0, 1])
def test_a_writer_that_repairs_and_saves_during_a_verdict_causes_no_finding(path, monkeypatch, size, saves):
    def write():
        with wal.WAL.open(path, segment_bytes=SMALL) as log:
            log.save(None, [wal.Entry(4)] * saves)

    *_, mark = killed_log(path, "live", size)
    overwrite(segments(path)[-1], mark.end, b"torn")
    just_before(monkeypatch, findings, "find_mark_beyond", write)
    assert wal.WALReader(path).read_all().tail is None


def test_a_mark_in_a_sealed_segment_is_not_taken_for_a_backup(path):
    overwrite(path / "live", 0, encoded(killed_log(path, "live", SMALL)[0]))
    assert len(wal.WALReader(path, wal.SnapshotMarker(0)).read_all().entries) == 3
    assert high_water.is_outdated(path, high_water.read_live(path))
    append(segments(path)[0], bytes(8))  # now it is the last segment of a backup
    with pytest.raises(wal.CorruptionError, match="backup was copied"):
        wal.WALReader(path, wal.SnapshotMarker(0)).read_all()
