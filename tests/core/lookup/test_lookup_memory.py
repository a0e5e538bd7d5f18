"""Lookups and followers that live long keep nothing for the segments that are gone."""

import gc
import tracemalloc
from contextlib import ExitStack
from pathlib import Path

import pytest

import wal
from support.unsynced import UNSYNCED


def growth_per_cycle(cycle, count=100):
    """Return how many bytes the package retains with each call."""

    def retained_after(cycles):
        for _ in range(cycles):
            cycle()
        gc.collect()
        # Caches of frame layouts grow up to a bound, and pathlib's table of names grows in one step.
        lines = tracemalloc.take_snapshot().statistics("lineno")
        lines = [line for line in lines if Path(line.traceback[0].filename).parent.name != "segment"]
        return sum(line.size for line in lines if line.count >= count // 2)

    tracemalloc.start()
    try:
        before = retained_after(10)
        return (retained_after(count) - before) / count
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("user", ["nobody", "writer", "reader", "follower"])
@pytest.mark.slow
def test_released_segments_of_a_storage_leave_nothing_in_memory(path, user):
    with ExitStack() as stack:
        storage = stack.enter_context(wal.open_storage(path, fs=UNSYNCED)[0])
        reader = wal.WALReader(path)
        follower = stack.enter_context(reader.follow(timeout_s=0))

        def cycle():
            [index] = storage.save(wal.CommitState(wal.NEXT), [wal.Entry(wal.NEXT, b"change")])
            if user in ("writer", "reader"):
                assert (storage if user == "writer" else reader).entry(index).index == index
            storage.save_snap(wal.SnapshotData(index, b"state"))
            if user == "follower":
                assert index in [record.value.index for record in follower if record.type is wal.RecordType.ENTRY]
            elif user == "reader":
                assert reader.last_index == index  # it leaves the segment before that is deleted
            storage.release(wal.SnapshotMarker(index))

        assert growth_per_cycle(cycle) < 30


@pytest.mark.slow(everywhere=True)
def test_trimmed_segments_leave_nothing_in_a_follower_of_values(path):
    with wal.Log(path, None, fs=UNSYNCED, segment_bytes=4096) as log:
        values = log.follow(timeout_s=0)

        def cycle():
            index = log.append(bytes(5000))
            assert next(values)[0] == index
            assert log[index] == bytes(5000)
            log.trim(index)

        assert growth_per_cycle(cycle) < 30
        values.close()
