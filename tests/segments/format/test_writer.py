"""Writing segments: zeros after the end, and what a failed sync leaves."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

import wal
from support.frames import ENTRY, FIRST_HEAD, STATE, Save, frames, segment, types
from support.unsynced import Unsynced
from wal import CommitState, CorruptionError, Entry
from wal._disk.files import CREATE, READ_WRITE, File, sync_directory
from wal._disk.simulated import SimulatedDisk
from wal._segments.directory.creation import seal
from wal._segments.directory.unsynced import rewrite_unsynced
from wal._segments.format.decoder import Decoder
from wal._segments.format.encoder import MAX_ZEROS_AHEAD, PIECE_BYTES, ZEROS_AHEAD, Encoder


class Writes(Unsynced):
    """Records the offset and the data of each write."""

    def __init__(self) -> None:
        self.writes: list[tuple[int, bytes]] = []

    def pwrite(self, fd: int, data: bytes | memoryview, offset: int) -> int:
        self.writes.append((offset, bytes(data)))
        return super().pwrite(fd, data, offset)


def save(size: int) -> list[Save]:
    return [[(ENTRY, b"x" * size)]]


def test_the_file_grows_only_once_for_many_small_saves(tmp_path: Path) -> None:
    fs = Writes()
    with File(fs, tmp_path / "segment", CREATE) as file:
        writer = Encoder(file, 0, 0)
        sizes = set()
        for _ in range(3000):
            writer.write(save(100))
            sizes.add(file.size())
        assert writer.offset <= file.size() <= writer.offset + ZEROS_AHEAD
        assert len(sizes) <= 1 + writer.offset // ZEROS_AHEAD
        assert len(frames(tmp_path / "segment")) == 3000


def test_zeros_do_not_multiply_the_work_of_a_large_save(tmp_path: Path) -> None:
    fs = Writes()
    with File(fs, tmp_path / "segment", CREATE) as file:
        writer = Encoder(file, 0, 0)
        writer.write(save(MAX_ZEROS_AHEAD))
        assert sum(len(data) for _, data in fs.writes) == writer.offset + 8
        writer.write_in_pieces([(ENTRY, [bytes(PIECE_BYTES // 4)] * 12)], 0)
        assert max(len(data) for _, data in fs.writes) < 2 * PIECE_BYTES


def test_a_closed_log_keeps_no_trace_of_its_footer_after_the_next_save(tmp_path: Path) -> None:
    head = segment([FIRST_HEAD])
    for size in (0, 4000, 5000, 70_000, MAX_ZEROS_AHEAD):
        path = tmp_path / str(size)
        path.write_bytes(head + bytes(8192))
        with File(Unsynced(), path, READ_WRITE) as file:
            writer = Encoder(file, len(head), frames(head)[-1].crc)
            writer.write_footer()
            assert b"wal ends" in path.read_bytes()
            Encoder(file, writer.offset, writer.crc).write(save(size))
            assert b"wal ends" not in path.read_bytes()


def test_what_was_acknowledged_after_a_failed_sync_survives_a_power_cut() -> None:
    """The log is opened again in between. Linux has the data of the failed save in its cache, but not on disk."""
    for sizes in ([10], [5000], [10, 5000, 10]):
        disk = SimulatedDisk()
        log = wal.WAL.create(disk.top / "log", segment_bytes=1 << 16, fs=disk)
        log.save(CommitState(1), [Entry(1, b"acknowledged")])
        disk.fail_syncs = True
        with pytest.raises(wal.WALFailedError):
            log.save(CommitState(1), [Entry(2 + place, bytes([65 + place]) * size) for place, size in enumerate(sizes)])
        disk.fail_syncs = False
        log.close()

        again, _, _, found = wal.read_wal(disk.top / "log", fs=disk)
        assert len(found) == 1 + len(sizes)
        more = Entry(again.last_index + 1, b"also acknowledged")
        again.save(None, [more])
        for crash in disk.crashes(random.Random(0)):
            recovered, _, _, entries = wal.read_wal(disk.top / "log", fs=SimulatedDisk(crash.files))
            recovered.close()
            assert entries == [*found, more], crash.name
        again.close()


def test_a_log_whose_last_bytes_vanish_from_the_cache_is_not_opened(tmp_path: Path) -> None:
    data = segment([FIRST_HEAD], save(10), save(20))
    last = frames(data)[-1].offset
    path = tmp_path / "segment"
    path.write_bytes(data)
    with File(Unsynced(), path, READ_WRITE) as file:
        reader = Decoder(file.read, file.size())
        assert len(list(reader)) == 3
        path.write_bytes(data[:last] + bytes(len(data) - last))  # as it is on disk
        with pytest.raises(CorruptionError, match="open it again"):
            rewrite_unsynced(file, reader)


def test_a_segment_that_is_continued_after_sealing_gets_zeros_up_to_the_limit_and_a_durable_footer() -> None:
    with File(disk := SimulatedDisk(), disk.top / "segment", CREATE) as file:
        sync_directory(disk, disk.top)
        writer = Encoder(file, 0, 0)
        writer.write(save(100))
        seal(writer)
        writer.write(save(100), max_zeros=1000)
        assert file.size() == writer.zeros_end == writer.offset + 1000
        writer.write_footer()
    assert b"wal ends" in disk.synced_files()["segment"]


@pytest.mark.parametrize(("committed", "states"), [(0, 0), (1, 2)])
def test_an_unchanged_state_is_repeated_with_entries_unless_it_is_empty(
    path: Path, committed: int, states: int
) -> None:
    fs = Unsynced()
    fs.pread = lambda fd, length, offset: Unsynced().pread(fd, min(length, 7), offset)  # short reads stop no save
    with wal.WAL.create(path, fs=fs) as log:
        for entries in [Entry(1)], [], [Entry(2)]:
            log.save(CommitState(committed), entries)
    assert types(next(path.glob("*.wal"))).count(STATE) == states
