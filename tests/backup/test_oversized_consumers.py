"""A huge file among the consumers neither exhausts the memory of a backup, nor is cut silently."""

import os
import tracemalloc

import pytest

import wal
from support.commands import run
from support.replicas import replicator
from wal.stores import MemoryStore

HUGE = 32 << 20


def command(name):
    def back_up(path, new):
        assert run(name, path, new)[0] == 0

    return back_up


def replicate(path, new):
    with replicator(path, store := MemoryStore()) as running:
        for _ in range(3):
            running.sync()
    wal.restore(store, new)


BACKUPS = pytest.mark.parametrize(
    "back_up", [command("copy"), command("salvage"), replicate], ids=["copy", "salvage", "replicate"]
)


@pytest.fixture
def events(memory):
    with wal.open(path := memory / "events") as log, wal.consumer(path, "billing") as consumer:
        log.extend([b"billed", b"new"])
        consumer.commit(consumer.poll(max_values=1)[-1][0])
    return path


@pytest.mark.one_quick_case
@BACKUPS
@pytest.mark.parametrize("name", ["billing", "backup.tar"])
def test_a_huge_file_is_reported_and_not_read_whole(events, caplog, back_up, name):
    (file := events / "consumers" / name).touch()
    os.truncate(file, HUGE)
    tracemalloc.start()
    try:
        back_up(events, new := events.with_name("new"))
        assert tracemalloc.get_traced_memory()[1] < HUGE
    finally:
        tracemalloc.stop()
    [record] = [record for record in caplog.records if record.wal_event == "oversized_consumer"]
    assert f"{file} has {HUGE} bytes" in record.getMessage()
    assert file.stat().st_size == HUGE
    with wal.consumer(new, "billing") as consumer:
        assert consumer.poll() == [(2, b"new")]


@BACKUPS
def test_a_smaller_file_is_copied_whole(events, caplog, back_up):
    (events / "consumers" / "notes.txt").write_bytes(notes := b"a note\n" * 10_000)
    back_up(events, new := events.with_name("new"))
    assert (new / "consumers" / "notes.txt").read_bytes() == notes
    assert "oversized_consumer" not in [record.wal_event for record in caplog.records]
