"""What an observer is notified of, and what is logged."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import wal
from support.damage import overwrite
from support.formats import BOTH_FORMATS
from support.frames import frames
from support.logs import SMALL, Disk, comes_to_its_end, indexes, segments
from support.processes import in_child
from support.unsynced import UNSYNCED
from wal import Commit, CommitState, Entry, Rotation, SnapshotMarker

pytestmark = BOTH_FORMATS


class Recorder(wal.Observer):
    """Keeps each event, and passes it to ``react``."""

    def __init__(self, react: Callable[[Any], object] = lambda event: None) -> None:
        self.events: list[Any] = []
        self.react = react

    def record(self, event: Any) -> None:
        self.events.append(event)
        self.react(event)

    committed = rotated = repaired = failed = record  # type: ignore[assignment]


class SlowDisk(Disk):
    """Each sync takes as long as the test says, on a clock of its own."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **takes: float) -> None:
        super().__init__()
        self.now, self.takes = 0.0, takes
        monkeypatch.setattr("time.perf_counter", lambda: self.now)

    def _run(self, name: str, call: Callable[..., Any], *args: Any) -> Any:
        self.now += self.takes.get(name, 0)
        return super()._run(name, call, *args)


@pytest.fixture
def path(memory: Path) -> Path:
    return memory / "wal"


def test_commits_and_rotations_are_reported_with_their_sizes_and_times(
    path: Path, packed, monkeypatch: pytest.MonkeyPatch
) -> None:
    fs, observer = SlowDisk(monkeypatch, pwrite=0.25, fdatasync=0.5, fsync=2), Recorder()
    with wal.WAL.create(path, segment_bytes=SMALL, observer=observer, fs=fs) as log:
        log.submit(CommitState(1), [Entry(1)])
        log.submit(None, [Entry(2), Entry(3, bytes(SMALL))]).wait()
        log.save(None, None)
        log.sync()
        log.save_snap(SnapshotMarker(1))
    old, new = segments(path)
    head, first = frames(old)[2 + packed].end, frames(new)[3 + packed]
    assert observer.events == [
        Commit(saves=2, records=4, bytes=old.stat().st_size - head, write_s=0.25, sync_s=0.5),
        Rotation(path=new, bytes=old.stat().st_size, seconds=6.25),
        Commit(saves=1, records=1, bytes=first.end - first.offset, write_s=0.25, sync_s=0.5),
    ]
    with wal.WAL.open(path, sync=False, observer=observer, fs=fs) as log:
        log.save(None, [Entry(4)])
        assert (observer.events[-1].write_s, observer.events[-1].sync_s) == (0.25, 0)


def test_a_repair_is_reported(path: Path) -> None:
    wal.WAL.create(path, fs=UNSYNCED).close()
    overwrite(segments(path)[0], frames(segments(path)[0])[-1].end, b"\x55" * 40)
    observer = Recorder()
    with wal.WAL.open(path, observer=observer) as log:
        assert observer.events == [log.repaired]


def test_a_failure_is_reported_once(path: Path) -> None:
    fs, observer = Disk(), Recorder()
    with wal.WAL.create(path, observer=observer, fs=fs) as log:
        fs.fail("fdatasync")
        for _ in range(3):
            with pytest.raises(wal.WALFailedError) as caught:
                log.save_entry([Entry(1)])
    assert observer.events == [caught.value.__cause__]


def test_saves_are_done_when_an_observer_is_notified(path: Path) -> None:
    def check(event: Any) -> None:
        assert pending.done
        assert log.last_index == 1
        assert indexes(path) == [1]
        checked.append(event)

    checked: list[Any] = []
    with wal.WAL.create(path, observer=Recorder(check)) as log:
        pending = log.submit(None, [Entry(1)])
        pending.wait()
    assert len(checked) == 1


CALLS: list[Callable[[wal.WAL], object]] = [
    lambda log: log.save_entry([Entry(2)]),
    lambda log: log.submit(None, [Entry(2)]),
    wal.WAL.sync,
    lambda log: log.release(SnapshotMarker(0)),
    lambda log: log.entry(1),
]


def test_an_observer_that_calls_the_log_gets_an_error(path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """It would wait for itself. The log continues."""
    calls = list(CALLS)

    def run() -> None:
        with wal.WAL.create(path, observer=Recorder(lambda _: calls.pop()(log)), fs=UNSYNCED) as log:
            for index in range(1, len(CALLS) + 1):
                log.save_entry([Entry(index)])

    assert comes_to_its_end(run)
    assert [record.exc_info[0] for record in caplog.records if record.exc_info] == [RuntimeError] * len(CALLS)
    assert indexes(path) == [1, 2, 3, 4, 5]


def test_an_observer_can_close_the_log_after_the_save(path: Path) -> None:
    log = wal.WAL.create(path, observer=Recorder(lambda _: log.close()))
    assert comes_to_its_end(lambda: log.save_entry([Entry(1)]))
    assert log.closed
    assert indexes(path) == [1]


def test_an_interrupt_in_an_observer_ends_the_call_and_not_the_log(path: Path) -> None:
    def interrupt(_: Any) -> None:
        raise KeyboardInterrupt

    observer = Recorder(interrupt)
    with wal.WAL.create(path, observer=observer) as log:
        with pytest.raises(KeyboardInterrupt):
            log.save_entry([Entry(1)])
        observer.react = lambda _: None
        log.save_entry([Entry(2)])
    assert indexes(path) == [1, 2]


@pytest.mark.posix("fork")
def test_a_forked_child_reports_nothing(path: Path) -> None:
    observer = Recorder()
    with wal.WAL.create(path, observer=observer) as log:
        assert in_child(lambda: [log.close(), *observer.events]) == "[None]"  # type: ignore[func-returns-value]


# ------------------------------------------------------------------------------------------------------ logging


def fail(path: Path) -> None:
    fs = Disk()
    with wal.WAL.create(path, fs=fs) as log, pytest.raises(wal.WALFailedError):
        fs.fail("pwrite")
        log.save_entry([Entry(1)])


def sync_slowly(path: Path) -> None:
    with pytest.MonkeyPatch.context() as patch, wal.WAL.create(path, fs=SlowDisk(patch, fdatasync=2)) as log:
        log.save_entry([Entry(1)])


def close_without_a_footer(path: Path) -> None:
    fs = Disk()
    with wal.WAL.create(path, fs=fs) as log:
        log.save_entry([Entry(1)])
        fs.fail("pwrite")


def purge_a_segment_in_use(path: Path) -> None:
    with wal.WAL.create(path, segment_bytes=SMALL, fs=UNSYNCED) as log:
        log.save(CommitState(1), [Entry(1, bytes(SMALL))])
        log.save(CommitState(2), [Entry(2, bytes(SMALL))])
        log.save_snap(SnapshotMarker(2))
        assert wal.purge(path, SnapshotMarker(2)) == []


def observe_with_a_bug(path: Path) -> None:
    with wal.WAL.create(path, observer=Recorder(lambda _: 1 / 0), fs=UNSYNCED) as log:
        log.save_entry([Entry(1)])


LOGGED: dict[str, tuple[Callable[[Path], None], str, set[str]]] = {
    "failed": (fail, "ERROR", {"path", "error"}),
    "slow_sync": (sync_slowly, "WARNING", {"path", "seconds"}),
    "no_footer": (close_without_a_footer, "WARNING", {"path", "error"}),
    "segment_in_use": (purge_a_segment_in_use, "WARNING", {"path", "segment"}),
    "observer_failed": (observe_with_a_bug, "ERROR", {"error"}),
}


@pytest.mark.parametrize("event", LOGGED)
def test_each_event_is_logged_once_with_its_fields(path: Path, caplog: pytest.LogCaptureFixture, event: str) -> None:
    cause, level, names = LOGGED[event]
    cause(path)
    [record] = caplog.records
    fields = {name: value for name, value in vars(record).items() if name.startswith("wal_")}
    assert (record.name, record.levelname, fields["wal_event"]) == ("wal", level, event)
    assert set(fields) == {"wal_event"} | {f"wal_{name}" for name in names}
    assert json.loads(json.dumps(fields)) == fields
    assert all(str(fields[name]) in record.getMessage() for name in {"wal_path", "wal_segment"} & set(fields))


def test_a_slow_sync_is_logged_with_its_duration(
    memory: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    for number, (seconds, expected) in enumerate([(1.0, 0), (1.25, 1)]):
        caplog.clear()
        fs = SlowDisk(monkeypatch, fdatasync=seconds)
        with wal.WAL.create(memory / str(number), fs=fs) as log:
            log.save_entry([Entry(1)])
            fs.takes.clear()
        assert [record.__dict__["wal_seconds"] for record in caplog.records] == [seconds] * expected


@pytest.mark.slow(everywhere=True)
def test_warnings_are_shown_without_a_configuration_of_logging(path: Path) -> None:
    program = """
import itertools, logging, sys, time, wal
if len(sys.argv) > 2:
    logging.basicConfig(format="%(name)s %(wal_event)s")
time.perf_counter = itertools.count(0, 2).__next__  # two seconds for everything
with wal.WAL.create(sys.argv[1]) as log:
    log.save_entry([wal.Entry(1)])
"""
    for arguments, expected in [(["a"], "a sync took 2.000 s"), (["b", "configured"], "wal slow_sync\n")]:
        command = [sys.executable, "-c", program, str(path / arguments[0]), *arguments[1:]]
        done = subprocess.run(
            command, env={"PYTHONPATH": ":".join(sys.path)}, capture_output=True, text=True, check=True
        )
        assert done.stdout == ""
        assert expected in done.stderr
