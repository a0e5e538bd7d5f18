"""Snapshot files: their bytes, damage to them, and failures while they are written."""

from __future__ import annotations

import errno
import hashlib
import json
import logging
import shutil
import signal
import tracemalloc
from contextlib import suppress
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

import wal
from support.archives import extract
from support.damage import truncate
from support.formats import stream_in_chunks_of
from support.logs import Disk, tree, untouched
from support.races import just_before
from support.storages import snapshot, snapshot_file
from support.unsynced import UNSYNCED
from wal import SnapshotData, Snapshotter
from wal._disk.files import CREATE, File
from wal.testing import SimulatedDisk

DATA = Path(__file__).parent.parent / "data" / "original"


def varint(value: int) -> bytes:
    return bytes([value & 0x7F | 0x80]) + varint(value >> 7) if value > 0x7F else bytes([value])


def field(tag: int, value: int | bytes) -> bytes:
    """Return a protobuf field, which is left out if it is 0 or empty."""
    if isinstance(value, int):
        return bytes([tag]) + varint(value) if value else b""
    return bytes([tag]) + varint(len(value)) + value if value else b""


def crc32c(data: bytes) -> int:
    """Return the CRC-32C, one bit at a time."""
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def content(snapshot: SnapshotData) -> bytes:
    """Return the bytes of a snapshot file, as ``docs/format.md`` describes them."""
    payload = field(0x08, snapshot.index) + field(0x12, snapshot.data) + field(0x1A, snapshot.metadata)
    return field(0x08, crc32c(payload)) + field(0x12, payload)


@pytest.fixture
def original(tmp_path: Path) -> Path:
    """A directory of snapshots that a Go program has written."""
    extract(DATA / "dirs.tar.xz", tmp_path, "snap/")
    return tmp_path / "snap"


def test_go_and_we_write_the_same_files(original: Path, path: Path) -> None:
    expected: dict[str, Any] = json.loads((DATA / "snap.json").read_text())
    before = untouched(original)
    theirs, ours = Snapshotter(original), Snapshotter(path)

    newest = theirs.load()

    assert newest
    assert (newest.index, newest.metadata) == (expected["index"], expected["metadata"].encode())
    assert hashlib.sha256(newest.data).hexdigest() == expected["data_sha256"]
    assert [f"{index:016x}.snap" for index in theirs.indexes()] == expected["names"]
    for index in theirs.indexes():
        ours.save(theirs.read(index))
    assert tree(path) == {name: data for name, data in tree(original).items() if name.endswith(".snap")}
    assert untouched(original) == before


@pytest.mark.slow
@given(st.builds(SnapshotData, st.integers(1, wal.NEXT - 1), st.binary(max_size=300), st.binary(max_size=300)))
def test_a_file_has_the_bytes_that_the_format_says(snapshot: SnapshotData) -> None:
    disk = SimulatedDisk()
    snapshots = Snapshotter(disk.top / "snapshots", fs=disk)

    file = snapshots.save(snapshot)

    assert file == snapshot_file(disk.top / "snapshots", snapshot.index)
    assert disk.files()[f"snapshots/{file.name}"] == content(snapshot)
    assert snapshots.load() == snapshot


def test_a_checksum_of_zero_is_left_out(path: Path) -> None:
    """One snapshot in 2^32 has it. Go leaves a field out if it is 0."""
    unfinished = content(SnapshotData(7, b"state" + bytes(4)))[-13:-4]
    assert unfinished.endswith(b"state")
    register, wanted = crc32c(unfinished) ^ 0xFFFFFFFF, 0xFFFFFFFF
    for _ in range(32):  # 32 steps back
        wanted = (wanted ^ 0x82F63B78) << 1 | 1 if wanted >> 31 else wanted << 1
    lucky = SnapshotData(7, b"state" + (register ^ wanted).to_bytes(4, "little"))

    file = Snapshotter(path).save(lucky)

    assert file.read_bytes()[0] == 0x12
    assert file.read_bytes() == content(lucky)
    assert Snapshotter(path).load() == lucky


# -------------------------------------------------------------------------------------------------- damage


def test_every_damaged_byte_is_noticed(path: Path) -> None:
    """Also a missing end, and bytes that were appended."""
    path.mkdir()
    snapshots, good = Snapshotter(path, fs=UNSYNCED), content(snapshot(2))
    file = snapshot_file(path, 2)
    damaged = [good[:length] for length in range(len(good))]
    damaged += [good + b"\0", good + good, good + field(0x18, 1), b"x" * 1000, bytes(1000)]
    for bit in range(8 * len(good)):
        flipped = bytearray(good)
        flipped[bit // 8] ^= 1 << bit % 8
        damaged.append(bytes(flipped))
    logging.getLogger("wal").setLevel(logging.CRITICAL)
    try:
        for data in damaged:
            file.write_bytes(data)
            assert not snapshots.is_intact(2), data
            with pytest.raises(wal.CorruptionError, match=file.name):
                snapshots.read(2)
    finally:
        logging.getLogger("wal").setLevel(logging.NOTSET)
    file.write_bytes(good)
    assert snapshots.read(2) == snapshot(2)


@pytest.mark.slow
@given(
    st.binary(max_size=60)
    | st.binary(max_size=60).map(lambda payload: field(0x08, crc32c(payload)) + field(0x12, payload))
)
def test_any_bytes_are_a_snapshot_or_damaged(data: bytes) -> None:
    """There is no other error, and lengths of 2^63 bytes take no memory."""
    disk = SimulatedDisk({f"{2:016x}.snap": data})
    with suppress(wal.CorruptionError):
        assert Snapshotter(disk.top, fs=disk).read(2).index == 2


def test_the_newest_intact_snapshot_is_loaded(path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Damaged ones are reported, logged, and left as they are."""
    snapshots = Snapshotter(path, fs=UNSYNCED)
    assert snapshots.load() is None
    for index in (256, 3, 40, 500):
        snapshots.save(snapshot(index))
    truncate(snapshot_file(path, 256), 9)
    shutil.copy(snapshot_file(path, 3), snapshot_file(path, 500))
    before = untouched(path)

    assert snapshots.indexes() == [500, 256, 40, 3]
    assert snapshots.load() == snapshot(40)
    assert [error.path.name for error in snapshots.skipped] == [f"{500:016x}.snap", f"{256:016x}.snap"]
    assert all(str(error) in caplog.text for error in snapshots.skipped)
    assert snapshots.load([3, 256, 999]) == snapshot(3)
    assert snapshots.load([999]) is None
    assert snapshots.skipped == ()
    with pytest.raises(wal.CorruptionError, match=f"{500:016x}"):
        snapshots.load([500, 256])
    assert untouched(path) == before


def test_a_large_snapshot_takes_little_memory(path: Path) -> None:
    """Writing takes no copy, checking reads pieces, and reading takes the data and its pieces."""
    megabyte = 1 << 20
    large = SnapshotData(1, bytes(32 * megabyte))
    snapshots = Snapshotter(path, fs=UNSYNCED)
    peaks = []
    for call in (lambda: snapshots.save(large), lambda: snapshots.is_intact(1), lambda: snapshots.read(1)):
        tracemalloc.start()
        call()
        peaks.append(tracemalloc.get_traced_memory()[1] // megabyte)
        tracemalloc.stop()

    assert peaks[0] <= 1
    assert peaks[1] <= 4
    assert peaks[2] <= 66


# ------------------------------------------------------------------------------------------------- failures


def test_a_failed_save_leaves_what_was_there(tmp_path: Path) -> None:
    """Whichever call fails, once or from then on: the old snapshot is there, or the new one if only a sync failed."""
    for persistent in (False, True):
        for number in count(1):
            path, fs = tmp_path / f"{number} {persistent}", Disk()
            snapshots = Snapshotter(path, fs=fs)
            snapshots.save(snapshot(1))
            fs.fail("any", number=number, error=errno.ENOSPC, persistent=persistent)
            try:
                snapshots.save(SnapshotData(1, b"new"))
            except OSError:
                is_done = False
            else:
                is_done = True
            fs.faults.clear()
            assert not fs.open_descriptors
            assert Snapshotter(path).load() in ([] if is_done else [snapshot(1)]) + [SnapshotData(1, b"new")]
            assert persistent or len(list(path.iterdir())) == 1
            if is_done:
                break


def test_an_interrupted_write_is_continued(path: Path) -> None:
    """The system may take a few bytes at a time."""
    fs = Disk()
    fs.short_writes = 7
    Snapshotter(path, fs=fs).save(snapshot(1))

    assert Snapshotter(path).load() == snapshot(1)


def test_observers_are_notified_of_durable_snapshots(path: Path) -> None:
    class Notes(wal.Observer):
        def saved_snapshot(self, snapshot: wal.SnapshotSave) -> None:
            notes.append((snapshot.path, snapshot.bytes, fs.calls[-2][0]))

    fs = Disk()
    notes: list[object] = []
    file = Snapshotter(path, observer=Notes(), fs=fs).save(snapshot(1))

    assert notes == [(file, file.stat().st_size, "fsync")]


def test_a_relative_path_keeps_its_meaning(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    snapshots = Snapshotter("snapshots")
    monkeypatch.chdir("/")

    assert snapshots.save(snapshot(1)) == snapshot_file(tmp_path / "snapshots", 1)


@pytest.mark.parametrize("index", [wal.NEXT, int(wal.NEXT)], ids=["itself", "its value"])
def test_a_snapshot_at_next_is_refused_and_does_not_hide_the_newest(tmp_path: Path, index: int) -> None:
    snapshots = Snapshotter(tmp_path)
    snapshots.save(snapshot(1))
    before = tree(tmp_path)
    with pytest.raises(wal.IndexOrderError, match=r"not wal\.NEXT") as caught:
        snapshots.save(SnapshotData(index, b"state"))
    assert (caught.value.found, caught.value.expected) == (wal.NEXT, wal.NEXT - 1)
    assert tree(tmp_path) == before


def test_a_snapshot_may_have_the_greatest_index(tmp_path: Path) -> None:
    Snapshotter(tmp_path).save(greatest := SnapshotData(wal.NEXT - 1, b"state"))
    assert Snapshotter(tmp_path).load() == greatest


def test_a_stored_snapshot_at_next_still_loads(tmp_path: Path) -> None:
    stored = SnapshotData(wal.NEXT, b"state")
    snapshot_file(tmp_path, wal.NEXT).write_bytes(content(stored))
    assert Snapshotter(tmp_path).load() == stored


def test_what_is_no_snapshot_is_refused(path: Path) -> None:
    marker = wal.SnapshotMarker(1)
    with pytest.raises(wal.RecordTypeError):
        Snapshotter(path).save(marker)
    with pytest.raises(ValueError, match="at least entry 1"):
        Snapshotter(path).save(SnapshotData(0))
    with wal.WAL.create(path) as log:
        with pytest.raises(wal.RecordTypeError, match="neither a SnapshotData"):
            log.save_snap(b"state")
        with pytest.raises(wal.RecordTypeError, match="itself a marker"):
            log.save_snap(marker, marker=marker)


@pytest.mark.parametrize("rest", [b"\x12" + varint(2**63), field(0x1A, b"members") + b"more"], ids=["short", "long"])
def test_a_wrong_length_is_damage_even_with_the_right_checksum(tmp_path: Path, rest: bytes) -> None:
    payload = field(0x08, 2) + rest
    snapshot_file(tmp_path, 2).write_bytes(field(0x08, crc32c(payload)) + field(0x12, payload))
    assert not Snapshotter(tmp_path).is_intact(2)


def test_saving_and_removing_are_durable_after_a_killed_writer() -> None:
    disk = SimulatedDisk()
    disk.mkdir(path := disk.top / "snap")
    for index in 1, 3:
        File(disk, path / f"{index:016x}.snap.tmp", CREATE).close()
    snapshots = Snapshotter(path, fs=disk)
    snapshots.save(snapshot(1))
    snapshots.remove_temporary_files()
    snapshots.save(snapshot(2))
    snapshots.remove_before(2)
    assert disk.synced_files() == {"snap": None, f"snap/{2:016x}.snap": content(snapshot(2))}


@pytest.mark.parametrize("size", [0, 639, 640, 641])
def test_a_stream_is_synced_at_intervals_and_ends_with_its_data(path: Path, monkeypatch: Any, size: int) -> None:
    stream_in_chunks_of(64, monkeypatch)
    monkeypatch.setattr("wal._core.snapshots._SYNC_BYTES", 256)
    with Snapshotter(path, fs=(fs := Disk()))._write(1, b"") as file:
        file.write(b"x" * size)
        assert len(fs.of("fdatasync")) == size // 256
    loaded = Snapshotter(path, fs=fs).load()
    assert not fs.open_descriptors
    assert snapshot_file(path, 1).read_bytes() == content(loaded) == content(SnapshotData(1, b"x" * size))


@pytest.mark.posix("signals")
def test_a_timeout_from_a_signal_handler_is_not_taken_for_a_refused_lock(tmp_path: Path) -> None:
    def time_out(number: int, frame: object) -> None:
        raise TimeoutError

    snapshots = Snapshotter(tmp_path, fs=(fs := Disk()))
    fs.lock = lambda fd: signal.raise_signal(signal.SIGUSR1)
    (tmp_path / f"{2:016x}.snap.tmp").write_bytes(b"abandoned")
    previous = signal.signal(signal.SIGUSR1, time_out)
    try:
        for call in snapshots._remove_abandoned_files, lambda: snapshots.save(snapshot(1)):
            with pytest.raises(TimeoutError):
                call()
    finally:
        signal.signal(signal.SIGUSR1, previous)
    assert list(tmp_path.glob("*.tmp"))  # without its lock, the file may be in use


def test_a_child_that_was_forked_without_hooks_leaves_the_file_of_its_parent(path: Path, monkeypatch: Any) -> None:
    with pytest.raises(SystemExit), Snapshotter(path)._write(1, b""):
        monkeypatch.setattr("wal._core.snapshots.os", SimpleNamespace(getpid=lambda: -1))
        raise SystemExit
    assert list(path.glob("*.tmp"))


def test_a_subclass_can_have_a_metaclass(memory):
    class Meta(type):
        pass

    class Snapshots(wal.Snapshotter, metaclass=Meta):
        pass

    Snapshots(memory).save(wal.SnapshotData(1, b"state"))
    assert Snapshots(memory).load().data == b"state"


def test_save_does_not_call_the_indexes_of_a_subclass(memory):
    class Snapshots(wal.Snapshotter):
        def indexes(self):
            pytest.fail("this could wait for a lock that the subclass holds during save")

    for index in 1, 2:
        Snapshots(memory).save(wal.SnapshotData(index, b"state"))
    assert wal.Snapshotter(memory).indexes() == [2, 1]


def test_a_snapshot_that_is_removed_during_a_load_does_not_count_as_damaged(path: Path, monkeypatch) -> None:
    snapshotter = Snapshotter(path, fs=UNSYNCED)
    for index in 1, 2:
        snapshotter.save(snapshot(index))
    just_before(monkeypatch, snapshotter, "read", snapshot_file(path, 2).unlink)
    assert (snapshotter.load(), snapshotter.skipped) == (snapshot(1), ())
