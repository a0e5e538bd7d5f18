"""``wal copy``: a copy of a log that is in use can be opened, and has everything that was there when it started."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

import wal
from support.commands import run
from support.logs import SMALL, segments
from wal._backup import copy
from wal._cli.exits import Exit
from wal._disk.system import is_root
from wal._segments.directory.save_reader import SaveReader
from wal._segments.format.decoder import Position
from wal._values.log import Log

COPIES = 5


@contextmanager
def repeated(call: Callable[[], object]) -> Iterator[None]:
    """Call this in a thread, again and again."""
    is_done = threading.Event()

    def work() -> None:
        while not is_done.is_set():
            call()

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield
    finally:
        is_done.set()
        thread.join()


def test_a_log_of_values_with_its_consumers(tmp_path: Path) -> None:
    path = tmp_path / "log"
    with wal.open(path, sync=False) as log, wal.consumer(path, "mail") as mail:

        def work() -> None:
            log.extend([b"%d" % (log.last_index + number) for number in range(1, 10)])
            mail.commit(mail.poll()[-1][0])

        with repeated(work):
            for number in range(COPIES):
                new, last = tmp_path / str(number), log.last_index
                assert run("copy", path, new)[0] == Exit.OK
                with wal.open(new) as copied, wal.consumer(new, "mail") as consumer:
                    assert copied.last_index >= last
                    assert consumer.position <= copied.last_index
                    assert all(value == b"%d" % index for index, value in copied)


def test_a_storage_that_removes_old_segments_and_snapshots(tmp_path: Path, packed: bool) -> None:
    path = tmp_path / "storage"
    storage, _ = wal.open_storage(path, segment_bytes=SMALL, sync=False, retention=wal.Retention(1))

    def work() -> None:
        index = storage.last_index + 1
        storage.save(wal.CommitState(index), [wal.Entry(index, bytes(1500))])
        if index % 5 == 0:
            snapshot = wal.SnapshotData(index)
            storage.save_snap(snapshot)
            storage.release(snapshot)

    with storage, repeated(work):
        for number in range(COPIES):
            new, last = tmp_path / str(number), storage.last_index
            assert run("copy", path, new)[0] == Exit.OK
            copied, recovered = wal.open_storage(new)
            with copied:
                assert copied.last_index >= last
                covered = recovered.snapshot.index if recovered.snapshot else 0
                assert [entry.index for entry in recovered.entries] == list(range(covered + 1, copied.last_index + 1))


def ten_segments(path: Path) -> Log[bytes]:
    """Open a new log that has a value in each of its segments."""
    log: Log[bytes] = Log(path, None, segment_bytes=SMALL)
    for _ in range(10):
        log.append(bytes(SMALL))
    return log


def test_the_log_may_remove_what_was_copied(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise, the copy of a long log would start again and again."""

    class Reader(SaveReader):
        def _enter(self, place: int, start: Position) -> None:
            super()._enter(place, start)
            if place > 1:
                (self.directory / str(self.names[place - 2])).unlink()

    monkeypatch.setattr("wal._backup.capture.SaveReader", Reader)
    with ten_segments(tmp_path / "log") as log:
        copy.copy_log(log.path, tmp_path / "copy")
        assert log.first_index == 9
        assert len(wal.open(tmp_path / "copy", "r")) == 10


def test_a_copy_starts_again_if_a_segment_was_removed_before(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As often as necessary."""

    class Reader(SaveReader):
        def __init__(self, *arguments: Any, **options: Any) -> None:
            super().__init__(*arguments, **options)
            if len(self.names) > 5:
                self.path.unlink()

    monkeypatch.setattr("wal._backup.capture.MAX_OPEN", 1)  # under Wine, an open file outlives its deletion
    monkeypatch.setattr("wal._backup.capture.SaveReader", Reader)
    with ten_segments(tmp_path / "log") as log:
        copy.copy_log(log.path, tmp_path / "copy")
        assert len(wal.open(tmp_path / "copy", "r")) == 5


def test_a_damaged_log_is_not_copied(tmp_path: Path) -> None:
    with wal.open(tmp_path / "log") as log:
        log.append(b"one")
        log.append(b"two")
    (segment,) = segments(log.path)
    segment.write_bytes(segment.read_bytes().replace(b"one", b"two"))
    code, output = run("copy", log.path, tmp_path / "new")
    assert code == Exit.FOUND
    assert "wal salvage" in output
    assert [file.name for file in tmp_path.iterdir()] == ["log"]
    code, output = run("copy", log.path, log.path)
    assert code == Exit.SYSTEM
    assert "name a new directory" in output


@pytest.mark.skipif(not is_root(), reason="only root can create files for others")
def test_what_root_creates_belongs_to_the_owner_of_the_log(tmp_path: Path) -> None:
    """Otherwise, a service could not use its log any more."""
    path, copied, salvaged = tmp_path / "log", tmp_path / "copied", tmp_path / "salvaged"
    path.mkdir()
    os.chown(path, 1234, 5678)
    with wal.open(path) as log, wal.consumer(path, "debug"):
        log.append(b"value")
    assert run("copy", path, copied)[0] == run("salvage", path, salvaged)[0] == Exit.OK
    for directory in path, copied, salvaged:
        files = [directory, *directory.rglob("*")]
        assert {(file.stat().st_uid, file.stat().st_gid) for file in files} == {(1234, 5678)}
        assert directory / "consumers" / "debug" in files
