"""The tail file, the boot id and the wall clock are hints: results are right when they are wrong."""

import os
import time

import pytest

import wal
from support.damage import overwrite
from support.unsynced import UNSYNCED, Unsynced
from wal._disk import processes
from wal._segments.directory.high_water import published
from wal._segments.directory.locks import has_writer, is_in_use
from wal._values.expiry import ExpiryClock

DAY = 86400


def small(path, fs=UNSYNCED, **options):
    return wal.Log(path, None, segment_bytes=4096, fs=fs, **options)


@pytest.fixture(params=[(0, 0), (1, 2), (0, 1), (1, 0), (1, 1)], ids=str)
def switch_boot(request, monkeypatch):
    """Set the writer's boot id, and return a function that sets the reader's."""
    monkeypatch.setattr(processes, "boot_id", lambda: request.param[0])
    return lambda: monkeypatch.setattr(processes, "boot_id", lambda: request.param[1])


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("size", [1, 1000])
def test_a_stale_tail_hides_no_value(path, switch_boot, size):
    with small(path) as log:
        log.append(b"first")
        stale = (path / "tail").read_bytes()
        for _ in range(19):
            log.append(bytes(size))
    (path / "tail").write_bytes(stale)
    switch_boot()
    with wal.open(path, "r") as reader, wal.consumer(path, "c") as consumer:
        assert reader.last_index == len(list(reader)) == len(list(reader.follow(timeout_s=0))) == 20
        assert consumer.lag == len(consumer.poll(timeout_s=0)) == 20


def test_a_reader_sees_no_value_before_its_sync(path, switch_boot):
    seen = []

    class Peeking(Unsynced):
        def fdatasync(self, fd):
            with wal.open(path, "r") as reader:
                seen.append((reader.last_index, len(list(reader.follow(timeout_s=0)))))

    with small(path, Peeking()) as log:
        switch_boot()
        log.append(b"one")
        log.append(b"two")
        assert seen == [(0, 0), (1, 1)]


def test_a_damaged_acknowledged_save_is_not_taken_for_a_torn_write(path, switch_boot):
    with small(path) as log:
        log.append(b"x" * 100)
        files, end = {file: file.read_bytes() for file in path.iterdir() if file.is_file()}, published(path).end
    for file, data in files.items():  # as if the writer was killed
        file.write_bytes(data)
    overwrite(next(path.glob("*.wal")), end - 50, b"y")
    switch_boot()
    for call in small, wal.verify, wal.repair, lambda path: list(wal.open(path, "r")):
        with pytest.raises(wal.CorruptionError, match="damaged or missing"):
            call(path)


@pytest.mark.parametrize("open_log", [wal.open, wal.WAL.create])
def test_locks_show_a_writer(path, open_log):
    with open_log(path):
        assert has_writer(path)
    assert not is_in_use(path)


def test_an_open_wal_is_refused_for_its_kind_and_left_unchanged(path):
    with wal.WAL.create(path), pytest.raises(wal.WALExistsError, match=r"created by WAL\.create"):
        wal.open(path)
    assert not (path / "consumers").exists()


def test_locks_show_a_consumer(path):
    wal.open(path).close()
    with wal.consumer(path, "c"):
        assert is_in_use(path)
        assert not has_writer(path)
    assert not is_in_use(path)


@pytest.mark.parametrize("size", [0, 100])
def test_a_writer_whose_segment_has_shrunk_stops(path, size):
    with small(path) as log:
        log.append(b"x" * 100)
        (segment,) = path.glob("*.wal")
        os.truncate(segment, size)
        with pytest.raises(wal.WALFailedError, match="truncated") as caught:
            log.append(b"lost")
    assert segment.stat().st_size == caught.value.__cause__.offset == size


class Clocks:
    wall, steady = 1e9, 100.0

    def elapse(self, seconds):
        self.wall += seconds
        self.steady += seconds


@pytest.fixture
def clocks(monkeypatch):
    clocks = Clocks()
    monkeypatch.setattr(time, "time", lambda: clocks.wall)
    monkeypatch.setattr(time, "time_ns", lambda: int(clocks.wall * 1e9))
    monkeypatch.setattr(time, "monotonic", lambda: clocks.steady)
    return clocks


def test_a_clock_that_jumps_forward_expires_nothing_early(path, clocks, monkeypatch):
    def run():
        with small(path, keep=wal.Keep(seconds=7 * DAY)) as log:
            for _ in range(3):
                log.append(bytes(5000))
            return log.first_index

    assert run() == 1
    clocks.wall += 8 * DAY
    assert run() == 1
    monkeypatch.setattr(processes, "boot_id", lambda: 7)
    clocks.elapse(6 * DAY)
    assert run() == 1
    clocks.elapse(2 * DAY)
    assert run() == 7


def test_a_jump_that_is_corrected_does_not_delay_expiry(clocks):
    clock, expected = ExpiryClock(), clocks.wall - 60
    for jump in 365 * DAY, -365 * DAY:
        clocks.wall += jump
        assert clock.cutoff(60) == expected
