"""Reporting a log that has lost its end."""

import os

import pytest

import wal
from support.commands import run
from support.logs import SMALL, segments
from wal import Entry
from wal._cli.exits import Exit
from wal.stores import MemoryStore


def build(path, **options):
    with wal.WAL.create(path, **options) as log:
        for index in range(1, 11):
            log.save(None, [Entry(index, b"x" * 2000)])


def cut_after_entry_4(path, extra):
    ends = [record.end for record in wal.salvage(path) if record.type is wal.RecordType.ENTRY]
    os.truncate(segments(path)[-1], ends[3] + extra)


def events(caplog):
    found = [record.wal_event for record in caplog.records]
    caplog.clear()
    return found


def last_index(path):
    with wal.WAL.open(path) as log:
        return log.last_index


def test_salvage_reports_the_loss_of_the_newest_segment(memory, packed):
    path, new = memory / "log", memory / "new"
    build(path, packed=packed, segment_bytes=SMALL)
    last = wal.inspect(path).segments[-1].first_index - 1
    segments(path)[-1].unlink()
    assert f"lost   {last + 1}" in run("salvage", path, new)[1]
    assert last_index(new) == last


@pytest.mark.parametrize("extra", [0, 500])
def test_a_segment_that_was_cut_short_is_reported(memory, packed, extra):
    path = memory / "log"
    build(path, packed=packed)
    cut_after_entry_4(path, extra)
    code, output = run("verify", path)
    assert (code, "had reached index 10" in output, "never acknowledged" in output) == (Exit.FOUND, True, False)
    assert "lost   5 to 10" in run("salvage", path, memory / "salvaged")[1]
    assert last_index(memory / "salvaged") == 4


def test_a_forced_repair_reports_the_loss_once(memory, caplog):
    build(memory)
    cut_after_entry_4(memory, 500)
    assert "had reached index 10" in wal.repair(memory, force=True).reason
    assert events(caplog) == ["repaired"]
    assert (run("verify", memory)[0], last_index(memory), events(caplog)) == (Exit.OK, 4, [])


def test_saves_that_were_never_synced_are_not_reported_as_lost(memory, caplog):
    with wal.WAL.create(memory, sync=False) as log:
        for index in range(1, 11):
            log.save(None, [Entry(index, b"x" * 2000)])
        unsynced = (memory / "live").read_bytes()  # closing syncs
    (memory / "live").write_bytes(unsynced)
    cut_after_entry_4(memory, 0)
    assert (run("verify", memory)[0], last_index(memory), events(caplog)) == (Exit.OK, 4, [])


@pytest.mark.posix("writing to a segment that is locked")
@pytest.mark.parametrize("kind", ["values", "wal"])
@pytest.mark.parametrize("has_boot_id", [False, True])
def test_a_damaged_open_log_without_syncs_is_not_copied_as_a_shorter_one(memory, monkeypatch, kind, has_boot_id):
    monkeypatch.setattr("wal._disk.processes.boot_id", lambda: 7 * has_boot_id)
    path = memory / "log"
    with wal.open(path, sync=False) if kind == "values" else wal.WAL.create(path, sync=False) as log:
        for index in range(1, 21):
            log.append(b"x" * 1000) if kind == "values" else log.save(None, [Entry(index, b"x" * 1000)])
        with segments(path)[-1].open("r+b") as file:
            file.seek(5500)
            file.write(b"?")
        with pytest.raises(wal.CorruptionError):
            wal.Replicator(path, MemoryStore()).close()
        assert run("copy", path, memory / "copy")[0] == Exit.FOUND


@pytest.mark.parametrize("size", [0, 200])
def test_a_value_log_that_has_lost_its_end_is_not_replicated_silently(memory, size):
    with wal.open(memory) as log:
        for _ in range(10):
            log.append(b"x" * 100)
    end = wal.inspect(memory).segments[-1].bytes
    os.truncate(segments(memory)[-1], end - 8 - size)
    with pytest.raises(wal.CorruptionError, match="damaged or missing"):
        wal.Replicator(memory, MemoryStore()).close()
