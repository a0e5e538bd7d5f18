"""Queues on full and small volumes."""

from __future__ import annotations

import errno
import shutil
from pathlib import Path

import pytest

import wal
from support.faults import FaultyFileSystem
from support.queues import fail, is_empty, take
from support.volumes import Memory, why_not


def test_a_full_disk_does_not_skip_a_job(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    disk = FaultyFileSystem()
    with wal.Queue(path, attempts=1, fs=disk) as queue:
        queue.put(b"one", b"two")
        queue._session.open_dispatcher()
        for call in take, lambda queue: queue.run(print):
            disk.fail("pwrite", error=errno.ENOSPC)
            with pytest.raises(wal.WALFailedError, match=r"No space .* Close and reopen the queue"):
                call(queue)
        assert [take(queue), take(queue)] == [b"one", b"two"]


@pytest.mark.slow(everywhere=True)
@pytest.mark.skipif(bool(why_not()), reason=f"needs to mount file systems: {why_not()}")
def test_a_queue_that_has_filled_its_disk_can_finish_its_jobs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """That takes some space, too."""
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 1_000_000)
    with Memory(tmp_path / "disk") as disk, wal.Queue(disk.path / "jobs") as queue:
        for _ in range(2):
            count = 0
            with pytest.raises(wal.LogFullError, match="almost full"):
                while True:
                    queue.put(bytes(10_000))
                    count += 1
            assert count > 1000
            for _ in range(count):
                take(queue)
        assert is_empty(queue)


@pytest.mark.skipif(bool(why_not()), reason=f"needs to mount file systems: {why_not()}")
@pytest.mark.proof
def test_an_outage_on_a_full_disk_leaves_room_to_finish_the_jobs(tmp_path: Path) -> None:
    """Dead-lettering rewrites a job, and acknowledging a tiny job takes more space than the job."""
    with Memory(tmp_path / "disk") as disk:
        for job, at_once in (bytes(10_000), 1), (b"tiny", 1000):
            with wal.Queue(disk.path / f"{at_once}", attempts=1, retry_delay_s=0) as queue:
                with pytest.raises(wal.LogFullError, match="almost full"):
                    while True:
                        queue.put(*[job] * at_once)
                for _ in range(waiting := min(len(queue), 10_000)):
                    fail(queue, ConnectionError())
                assert len(queue) + len(queue.failed()) >= waiting
            shutil.rmtree(queue.path)


@pytest.mark.skipif(bool(why_not()), reason=f"needs to mount file systems: {why_not()}")
@pytest.mark.parametrize(("volume_bytes", "job_bytes"), [(1 << 20, 4), (1 << 20, 5000), (4 << 20, 50_000)])
@pytest.mark.proof
def test_a_small_volume_can_be_filled_and_drained_repeatedly(tmp_path, volume_bytes, job_bytes):
    with Memory(tmp_path / "disk", size=volume_bytes) as disk, wal.Queue(disk.path / "jobs", attempts=1) as queue:
        queue.put(b"pins the first segment")
        fail(queue, ValueError())
        for _ in range(3):
            count = 0
            with pytest.raises(wal.LogFullError):
                while True:
                    count += len(queue.put(bytes(job_bytes)))
            assert count * (job_bytes + 200) > volume_bytes / 3
            for _ in range(count):
                take(queue)
            assert is_empty(queue)
        assert len(queue.failed()) == 1
