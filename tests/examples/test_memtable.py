"""``examples/modules/memtable.py``, the manual's log for a memtable."""

import json
import os
import stat

import memtable
import pytest

from support.interrupts import interrupted_after


def contents(store):
    found = {}
    for name in store.manifest.tables:
        found |= json.loads((store.path / name).read_text())
    return found | store.memtable


def test_a_restart_replays_only_what_was_not_flushed_and_the_log_shrinks(memory):
    expected = {}
    for run in range(5):
        store = memtable.Store(memory)
        with store.log:
            assert contents(store) == expected
            assert store.memtable == ({"unflushed": str(run - 1)} if run else {})
            for key in "shared", f"key {run}":
                store.put(key, str(run))
            store.flush()
            store.flush()  # nothing to do
            store.put("unflushed", str(run))
            expected |= dict.fromkeys(["shared", f"key {run}", "unflushed"], str(run))
    assert len(store.manifest.tables) == 5
    assert not any(b"key 0" in segment.read_bytes() for segment in (memory / "log").glob("*.wal"))


def test_a_flush_that_ends_before_its_manifest_loses_nothing(memory, monkeypatch):
    def write_half(path, text):
        path.write_text(text[: len(text) // 2])
        raise OSError("the disk is full")

    store = memtable.Store(memory)
    with store.log, monkeypatch.context() as patch, pytest.raises(OSError, match="full"):
        store.put("color", "blue")
        patch.setattr(memtable, "write_durably", write_half)
        store.flush()
    store = memtable.Store(memory)
    with store.log:
        assert (store.manifest.tables, store.memtable) == ((), {"color": "blue"})
        store.flush()
        assert (store.memtable, contents(store)) == ({}, {"color": "blue"})


def test_a_flush_does_not_cover_an_entry_that_was_saved_but_not_applied(memory):
    store = memtable.Store(memory)
    with store.log:
        store.put("color", "blue")
        with interrupted_after(store.log, "save"):
            store.put("size", "large")
        store.flush()
    store = memtable.Store(memory)
    with store.log:
        assert contents(store) == {"color": "blue", "size": "large"}


@pytest.mark.posix("syncs a directory")
def test_a_table_and_its_name_are_durable_before_the_manifest(memory, monkeypatch):
    store, steps = memtable.Store(memory), []
    with store.log, monkeypatch.context() as patch:
        store.put("color", "blue")
        patch.setattr(os, "fsync", lambda fd: steps.append("name" if stat.S_ISDIR(os.fstat(fd).st_mode) else "table"))
        patch.setattr(store.log, "save_snap", lambda _: steps.append("manifest"))
        store.flush()
    assert steps == ["table", "name", "manifest"]


def test_a_repeated_flush_never_damages_a_table_that_the_manifest_names(memory, monkeypatch):
    def run_out_of_room(fd):
        os.ftruncate(fd, 0)
        raise OSError("the disk is full")

    store = memtable.Store(memory)
    with store.log:
        store.put("color", "blue")
        with interrupted_after(store.log, "save_snap"):
            store.flush()
        with monkeypatch.context() as patch, pytest.raises(OSError, match="full"):
            patch.setattr(os, "fsync", run_out_of_room)
            store.flush()
        assert (memory / "1.table").read_text() == '{"color": "blue"}'
        store.flush()
    store = memtable.Store(memory)
    with store.log:
        assert (store.manifest.tables, contents(store)) == (("1.table",), {"color": "blue"})
