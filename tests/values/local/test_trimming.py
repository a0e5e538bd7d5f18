"""Removing old segments."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import wal
from support.faults import FaultyFileSystem
from support.logs import segments
from support.unsynced import Unsynced
from support.value_logs import small, values


def test_trim_frees_whole_segments_and_indexes_continue(path: Path) -> None:
    with small(path) as log:
        for number in range(100):
            log.append(b"%d" % number * 100)
        first = log.trim(50)
        assert 1 < first <= 50
        assert log.first_index == first
        assert next(iter(log)) == (first, b"%d" % (first - 1) * 100)
        with pytest.raises(wal.CompactedError, match="was trimmed"):
            log[first - 1]
        assert log.trim(1) == first
        assert log.trim(101) == 101
        assert (len(log), values(log), len(list(path.glob("*.wal")))) == (0, [], 1)
        names = {*path.iterdir()}
        assert log.trim(101) == 101
        assert {*path.iterdir()} == names, "there was nothing to do"
        assert log.append(b"next") == 101
    assert dict(wal.open(path, "r")) == {101: b"next"}


def test_a_new_segment_removes_unfinished_ones_and_no_other_files(path: Path) -> None:
    """A state machine may be writing a snapshot here at the same time."""
    others = {"report.tmp", f"{7:016x}.snap.tmp", "cache.tmp"}
    unfinished = path / f"{9:016x}-{9:016x}.wal.tmp"
    (path / "cache.tmp").mkdir(parents=True)
    for name in others - {"cache.tmp"}:
        (path / name).write_bytes(b"precious")
    with small(path) as log:
        unfinished.write_bytes(b"half of it")
        log.append(bytes(5000))
        log.append(b"in a new segment")
        assert len(segments(path)) == 2
    assert {file.name for file in path.glob("*.tmp")} == others


def test_keep_bounds_the_log(path: Path) -> None:
    """By age, whatever consumers need; or by what all consumers have committed."""
    removed: list[str] = []

    class Purges(wal.Observer):
        def purged(self, names: list[str]) -> None:
            removed.extend(names)

    def fill(name: str, keep: wal.Keep, before: Callable[[Path], object] = lambda _: None) -> int:
        with small(path / name, keep=keep, observer=Purges()) as log:
            before(log.path)
            for _ in range(200):
                log.append(bytes(500))
            return log.first_index

    assert fill("all", wal.Keep()) == 1
    assert not removed
    assert fill("seconds", wal.Keep(seconds=3600)) == 1
    assert fill("no seconds", wal.Keep(seconds=0)) > 150
    assert fill("no consumer", wal.Keep(consumed=True)) == 1

    def consume(directory: Path) -> None:
        with wal.open(directory) as log, wal.consumer(directory, "slow") as consumer:
            log.extend([b"x"] * 10)
            consumer.commit(consumer.poll()[-1][0])

    assert fill("consumer", wal.Keep(consumed=True), consume) <= 11
    assert removed


@pytest.mark.slow(everywhere=True)
def test_old_segments_are_removed_quickly(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Others cannot append meanwhile. So an append removes only some, and does not look at all that are kept."""
    disk = FaultyFileSystem()
    monkeypatch.setattr("wal._values.local.backend.MAX_REMOVED", 10)
    with small(path, fs=disk) as log:
        for _ in range(100):
            log.append(bytes(5000))
        del disk.trace[:]
        assert log.trim(40) == 40
        assert disk.trace.count("listdir") < 20
    with small(path, fs=disk, keep=wal.Keep(seconds=3600)) as log:
        del disk.trace[:]
        log.append(bytes(5000))
        assert disk.trace.count("open") < 20
        assert log.first_index == 40
    with small(path, keep=wal.Keep(seconds=0)) as log:
        assert log.first_index == 50
        log.append(bytes(5000))
        assert log.first_index == 60


def test_a_wrong_clock_does_not_keep_old_values_forever(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with small(path, keep=wal.Keep(seconds=60)) as log:
        with monkeypatch.context() as patch:
            patch.setattr(time, "time_ns", lambda now=time.time_ns: now() + 10**18)
            for _ in range(3):
                log.append(bytes(5000))
        for _ in range(3):
            log.append(bytes(5000))
        assert log.first_index == 1, "nobody knows how old they are"
        monkeypatch.setattr(time, "time", lambda now=time.time: now() + 100)
        monkeypatch.setattr(time, "monotonic", lambda now=time.monotonic: now() + 100)
        log.append(bytes(5000))
        assert log.first_index == 7


def test_a_clock_that_was_behind_removes_nothing_new(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Some machines start in 1970, until they have asked a time server."""
    with small(path, keep=wal.Keep(seconds=60)) as log:
        log.append(bytes(5000))
        with monkeypatch.context() as patch:
            patch.setattr(time, "time_ns", lambda: 10**9)
            log.append(bytes(5000))
        for _ in range(3):
            log.append(bytes(5000))
        assert log.first_index == 1


@pytest.mark.slow
def test_a_long_trim_does_not_hold_up_appends_and_consumers(path: Path) -> None:
    class Slow(Unsynced):
        def unlink(self, path: Path) -> None:
            super().unlink(path)
            if path.suffix == ".wal":
                slow.set()
                time.sleep(0.001)

    slow = threading.Event()
    with small(path) as log:
        for _ in range(1000):
            log.append(bytes(5000))
    with small(path, fs=Slow()) as log, ThreadPoolExecutor() as pool:
        trimming = pool.submit(log.trim, 1000)
        slow.wait()
        log.append(b"more")
        with wal.consumer(path, "c"):
            assert not trimming.done()
        assert trimming.result() > 990


def size(path: Path) -> int:
    return sum(file.stat().st_size for file in path.glob("*.wal"))


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("length", [1000, 50_000])
def test_a_limit_in_bytes_is_never_exceeded(path: Path, length: int) -> None:
    limit = 1_000_000
    with small(path, keep=wal.Keep(bytes=limit), segment_bytes=16_000_000) as log:
        sizes = []
        for _ in range(3_000_000 // length):
            log.append(bytes(length))
            sizes.append(size(path))
        assert max(sizes) <= limit
        assert min(sizes[-30:]) > limit * 0.7


def test_a_full_log_refuses_values_until_consumers_have_committed(path: Path) -> None:
    """It must not remove what a consumer still needs, and not stop for good."""
    limit = 1_000_000
    with (
        small(path, keep=wal.Keep(consumed=True, bytes=limit), segment_bytes=16_000_000) as log,
        wal.consumer(path, "shipper") as shipper,
    ):
        shipped = []
        for _ in range(3):
            with pytest.raises(wal.LogFullError, match="consumer 'shipper' still needs"):
                while True:
                    log.append(bytes(5000))
            assert limit * 0.7 < size(path) <= limit
            while values := shipper.poll(10_000, timeout_s=0):  # so there may be one commit for all of them
                shipped += [index for index, _ in values]
                shipper.commit(values[-1][0])
        assert log.append(b"more") == len(shipped) + 1
        assert shipped == list(range(1, len(shipped) + 1))


def test_consumed_values_are_removed_before_a_segment_is_full(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with small(path, keep=wal.Keep(consumed=True)) as log, wal.consumer(path, "shipper") as shipper:
        log.extend([bytes(1000)] * 10)
        log.append(b"in another segment")
        shipper.commit(shipper.poll()[-1][0])
        monkeypatch.setattr(time, "monotonic", lambda now=time.monotonic: now() + 2)
        log.append(b"next")
        assert log.first_index > 10
