"""Appending with little memory, a small volume, or a file-size limit."""

import tracemalloc
from datetime import timedelta

import pytest

import wal
from support.faults import FaultyFileSystem
from support.processes import in_child
from support.unsynced import UNSYNCED
from wal._disk import system
from wal._values.local import shared_writer


def test_a_large_extend_is_not_copied(path):
    values = [b"%10000d" % number for number in range(1000)]
    with wal.Log(path, None, fs=UNSYNCED) as log:
        tracemalloc.start()
        try:
            log.extend(values)
            peak = tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
        assert peak < 0.4 * sum(map(len, values))
        assert [value for _, value in log] == values


@pytest.mark.parametrize("number", [1, 2, 3])
def test_a_save_of_several_batches_is_atomic(path, number):
    fs = FaultyFileSystem()
    with wal.Log(path, None, fs=fs) as log:
        log.append(b"kept")
        fs.fail("pwrite", number=number)
        with pytest.raises(wal.WALFailedError):
            log.extend([b"x" * 1_000_000] * 3)
    with wal.open(path) as log:
        assert list(log) == [(1, b"kept")]


@pytest.mark.parametrize("save", [wal.Log.extend, lambda log, values: log.submit(values).wait()])
def test_running_out_of_memory_before_the_write_leaves_the_log_usable(path, monkeypatch, save):
    def fail(*_):
        raise MemoryError

    with wal.open(path) as log:
        with monkeypatch.context() as patch:
            patch.setattr(shared_writer, "encode_frame", fail)
            with pytest.raises(MemoryError):
                save(log, [b"lost"])
        assert save(log, [b"kept"]) == range(1, 2)
        assert list(log) == [(1, b"kept")]


@pytest.mark.one_quick_case
@pytest.mark.posix("resource limits")
@pytest.mark.parametrize("limit", [50_000, 2_000_000])
def test_segments_stay_below_the_file_size_limit(path, limit):
    values = [bytes(limit * percent // 100) for percent in (1, 40, 70, 70, 10, 30, 1, 65, 45, 45, 45)]

    def append():
        import resource

        resource.setrlimit(resource.RLIMIT_FSIZE, (limit, limit))
        with wal.Log(path, None, fs=UNSYNCED) as log:
            with pytest.raises(wal.EntryTooLargeError, match="ulimit -f"):
                log.append(bytes(limit))
            for value in values:
                log.append(value)

    assert in_child(append) == "None"
    assert [value for _, value in wal.open(path, "r")] == values


@pytest.mark.parametrize("space", [(4_000_000, 4_000_000), (10**12, 1_000_000)], ids=["small", "almost full"])
def test_segments_shrink_with_the_volume(path, monkeypatch, space):
    monkeypatch.setattr(system, "disk_space", lambda _: space)
    with wal.Log(path, None, fs=UNSYNCED) as log:
        for _ in range(100):
            log.append(bytes(10_000))
        assert log.trim(100) > 70


def test_retention_accepts_a_timedelta():
    assert wal.Keep(seconds=timedelta(hours=1)) == wal.Keep(seconds=3600)
