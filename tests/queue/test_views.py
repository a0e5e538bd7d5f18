"""``len`` and ``failed`` are right, and cost no more than what has changed."""

import random
import tracemalloc

import pytest

import wal
from support.costs import traced_in_package
from support.queues import fail, take
from wal._disk.files import OperatingSystem
from wal._queue.compaction import Compactor


class CountingDisk(OperatingSystem):
    bytes_read = 0

    def pread(self, fd, length, offset):
        data = super().pread(fd, length, offset)
        self.bytes_read += len(data)
        return data


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.slow
def test_views_match_a_model_while_the_log_is_compacted(backend, monkeypatch, seed):
    monkeypatch.setattr(wal.Queue, "_segment_bytes", 2000 if backend.is_local else 200_000)
    rng, numbers, waiting, dead = random.Random(seed), {}, set(), []
    with wal.Queue(backend(), attempts=1) as queue:
        for step in range(500):
            luck = rng.random()
            if luck < 0.05 and dead:
                queue.discard(dead.pop(rng.randrange(len(dead))))
            elif luck < 0.1 and dead:
                waiting.add(index := dead.pop(rng.randrange(len(dead))))
                queue.retry(index)
            elif luck < 0.2 and waiting:
                dead.append(numbers[fail(queue, ValueError())])
                waiting.remove(dead[-1])
            elif luck < 0.6 and waiting:
                waiting.remove(numbers[take(queue)])
            else:
                job = b"%100d" % step
                (numbers[job],) = queue.put(job)
                waiting.add(numbers[job])
            if rng.random() < 0.3:
                assert (len(queue), [job.index for job in queue.failed()]) == (len(waiting), dead)
        assert queue._log.first_index > 1


@pytest.mark.slow
def test_retrying_dead_letters_one_by_one_is_linear(backend, monkeypatch):
    with wal.Queue(backend(), attempts=1) as queue:
        queue.put(*[b"job"] * 200)
        for _ in range(200):
            fail(queue, ValueError())
        failed, records, compactions, read = queue.failed(), [], [], queue._log.read
        monkeypatch.setattr(queue._log, "read", lambda *range: (records.append(pair) or pair for pair in read(*range)))
        monkeypatch.setattr(Compactor, "_compact", lambda self: compactions.append(self))
        for job in failed:
            queue.retry(job.index)
            assert take(queue) == b"job"
        assert 200 <= len(records) <= 3 * 200
        assert len(compactions) < 20


@pytest.mark.slow(everywhere=True)
def test_len_of_a_long_queue_retains_little_and_then_reads_only_the_end(path):
    disk = CountingDisk()
    with wal.Queue(path, fs=disk) as queue:
        for _ in range(200):
            queue.put(*[bytes(50)] * 100)
        tracemalloc.start()
        try:
            assert len(queue) == 20_000
            assert 0 < traced_in_package() < 200_000
        finally:
            tracemalloc.stop()
        queue.put(b"job")
        scan, disk.bytes_read = disk.bytes_read, 0
        assert len(queue) == 20_001
        assert disk.bytes_read < scan / 5
