"""A value log, a consumer, a queue or a replicator leaves alone a new log that has taken the path of its own."""

from __future__ import annotations

import shutil
from contextlib import suppress

import pytest

import wal
from support.directories import saves_do_not_notice, take_away  # noqa: F401  # a fixture
from support.failing_store import FailingStore
from support.logs import tree
from support.queues import take
from support.value_logs import small, values
from wal._values.local import backend, shared_writer

pytestmark = pytest.mark.posix("Windows cannot delete or move the directory of an open log")

WAYS = pytest.mark.parametrize("how", ["deleted", "moved", "emptied"])


def start(path, value, **options):
    log = small(path, **options)
    for _ in range(6):
        log.append(value * 1000)
    return log


def replace_log(path, how="deleted"):
    take_away(path, how)
    start(path, b"new").close()
    return tree(path)


@WAYS
def test_a_trim_removes_nothing_from_a_new_log(memory, how):
    with start(path := memory / "log", b"old") as old:
        files = replace_log(path, how)
        with pytest.raises(wal.WALFailedError, match="moved, replaced, or deleted"):
            old.trim(6)
        with pytest.raises(wal.WALFailedError, match="moved, replaced, or deleted"):
            old.append(b"old")
    assert tree(path) == files


@WAYS
def test_retention_removes_nothing_from_a_new_log(memory, how, monkeypatch):
    monkeypatch.setattr(backend, "REMOVAL_S", -1)
    with small(path := memory / "log", keep=wal.Keep(consumed=True)) as old:
        old.append(b"old")
        replace_log(path, how)
        wal.consumer(path, "reader", start="newest").close()
        files = tree(path)
        old.append(b"old")  # this goes to the old file, and then applies retention
    assert tree(path) == files


@pytest.mark.parametrize("call", ["append", "close"])
def test_a_writer_does_not_stop_the_new_log_in_its_emptied_directory(memory, monkeypatch, call):
    monkeypatch.setattr(shared_writer, "CHECK_S", -1)
    with start(path := memory / "log", b"old") as old:
        files = replace_log(path, "emptied")
        if call == "append":
            with pytest.raises(wal.WALFailedError, match="moved, replaced, or deleted"):
                old.append(b"old")
    assert tree(path) == files


def test_a_writer_whose_segment_another_one_has_trimmed_continues(memory):
    with small(memory) as idle, start(memory, b"new") as other:
        other.trim(7)
        assert idle.trim(7) == 7
        assert idle.append(b"last") == 7
        assert values(idle) == [b"last"]


def test_a_consumer_does_not_seek_in_a_new_log(memory):
    start(path := memory / "log", b"old").close()
    with wal.consumer(path, "reader") as old:
        files = replace_log(path)
        with pytest.raises(wal.WALFailedError):
            old.seek("newest")
    assert tree(path) == files


@WAYS
def test_a_queue_takes_no_job_of_a_new_one(memory, how):
    with wal.Queue(path := memory / "log") as old:
        old.put(b"old")
        take_away(path, how)
        with wal.Queue(path) as new:
            new.put(b"new")
        files = tree(path)
        with pytest.raises(wal.WALFailedError):
            take(old)
    assert tree(path) == files


def open_replicator(path, store):
    replicator = wal.Replicator(path, store, interval_s=None, keep_s=1000)
    replicator.sync()
    return replicator


def test_a_replicator_that_retries_holds_back_nothing_in_a_new_log(memory, monkeypatch):
    def refuse(*_):
        raise wal.StoreUnavailableError("down")

    path, store = memory / "log", FailingStore()
    with start(path, b"old") as old, suppress(wal.WALExistsError), open_replicator(path, store) as replicator:
        with monkeypatch.context() as outage:
            outage.setattr(store, "before", refuse)
            old.append(b"more")
            with pytest.raises(wal.StoreUnavailableError):
                replicator.sync()
            files = replace_log(path)
            with pytest.raises(wal.StoreUnavailableError):
                replicator.sync()
        with pytest.raises(wal.WALExistsError):
            replicator.sync()
    assert tree(path) == files


def test_a_replicator_does_not_record_its_upload_in_a_new_log(memory, monkeypatch):
    def replace_once(request, _):
        if request == "create" and other.exists():
            shutil.rmtree(path)
            other.rename(path)

    path, other, store = memory / "log", memory / "other", FailingStore()
    start(other, b"new").close()
    files = tree(other)
    with start(path, b"old") as old, suppress(wal.WALExistsError), open_replicator(path, store) as replicator:
        monkeypatch.setattr(store, "before", replace_once)
        old.append(b"more")
        replicator.sync()
    assert tree(path) == files
