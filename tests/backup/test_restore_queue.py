"""A queue that is restored to a point in time has every job that was unfinished then."""

from contextlib import suppress

import pytest

import wal
from support.logs import SMALL
from support.queues import fail, take
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._disk.files import OPERATING_SYSTEM
from wal.stores import MemoryStore


@pytest.mark.parametrize(("first_upload", "keep_s"), [(0, None), (0, 50), (50, None)])
@pytest.mark.slow
def test_a_point_is_restored_with_all_its_jobs_or_refused(memory, monkeypatch, clock, first_upload, keep_s):
    monkeypatch.setattr(wal.Queue, "_segment_bytes", SMALL)
    store, times, restored = MemoryStore(), [], []
    with wal.Queue(memory / "jobs", attempts=1) as queue:
        queue.put(b"dead letter", *[bytes(500)] * 12)
        fail(queue, ValueError())
        for step in range(60):
            queue.put(bytes(500))
            take(queue)
            if step == first_upload:
                writer = ReplicaWriter(OPERATING_SYSTEM, queue.path, store, keep_s)
            if step >= first_upload:
                writer.copy()
            times.append(clock.time())
    for step, time in enumerate(times):
        with suppress(wal.CompactedError):
            wal.restore(store, memory / str(step), to_time=time)
            restored.append(step)
            with wal.Queue(memory / str(step), attempts=1) as queue:
                assert (len(queue), len(queue.failed())) == (12, 1), step
    assert restored == list(range(restored[0], 60))
    assert 0 < restored[0] < 55 if keep_s else restored[0] == first_upload
