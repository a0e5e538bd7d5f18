"""``examples/memtable.py``, the manual's log for a memtable."""

import json
import os
import stat

import memtable
import pytest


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


@pytest.mark.posix("syncs a directory")
def test_a_table_and_its_name_are_durable_before_the_manifest(memory, monkeypatch):
    store, steps = memtable.Store(memory), []
    with store.log, monkeypatch.context() as patch:
        store.put("color", "blue")
        patch.setattr(os, "fsync", lambda fd: steps.append("name" if stat.S_ISDIR(os.fstat(fd).st_mode) else "table"))
        patch.setattr(store.log, "save_snap", lambda _: steps.append("manifest"))
        store.flush()
    assert steps == ["table", "name", "manifest"]
