"""Followers return every record of every complete save once, in order, as it is written."""

from __future__ import annotations

import random
import shutil
import signal
import threading
from collections.abc import Callable
from itertools import islice
from pathlib import Path
from typing import Any

import pytest

import wal
from support import frames
from support.damage import flip_bit, overwrite, truncate
from support.faults import FaultyFileSystem
from support.formats import BOTH_FORMATS
from support.logs import HANG, SMALL, comes_to_its_end, open_descriptors, segments
from support.processes import Child, in_child
from support.unsynced import UNSYNCED
from wal import CommitState, Entry, LogRecord, RecordType, SnapshotMarker, WALReader
from wal._disk import watch
from wal._readers import follower as module

pytestmark = BOTH_FORMATS


@pytest.fixture(params=[True, False], ids=["notified", "polling"])
def _notified(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """With the system's help, and without."""
    if not request.param:
        monkeypatch.setattr(watch, "_watch_directory", lambda directory: None)


@pytest.fixture
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "RECHECK_S", 0.01)


def create(path: Path, **options) -> wal.WAL[Any]:
    return wal.WAL.create(path, b"node", segment_bytes=SMALL, fs=UNSYNCED, **options)


def reopen(path: Path) -> wal.WAL[Any]:
    return wal.WAL.open(path, segment_bytes=SMALL, fs=UNSYNCED)


def entry(index: int, data: bytes = b"twenty bytes of data") -> Entry:
    return Entry(index, data)


def entries(records: list[LogRecord]) -> list[Entry]:
    return [record.value for record in records if record.type is RecordType.ENTRY]


class Following:
    """A thread that follows a log into a list."""

    def __init__(self, path: Path, index: int | None = None) -> None:
        self.records: list[LogRecord] = []
        self.error: BaseException | None = None
        self.follower = WALReader(path).follow(index)
        self._changed = threading.Condition()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        try:
            for record in self.follower:
                with self._changed:
                    self.records.append(record)
                    self._changed.notify()
        except BaseException as error:
            self.error = error
        with self._changed:
            self._changed.notify()

    def until(self, reached: Callable[[list[LogRecord]], bool]) -> None:
        """Wait until the records are as wanted."""
        with self._changed:
            assert self._changed.wait_for(lambda: reached(self.records) or self.error is not None, HANG)
        if self.error:
            raise self.error

    def until_entry(self, index: int) -> None:
        self.until(lambda records: bool(records) and getattr(records[-1].value, "index", None) == index)

    def close(self) -> list[LogRecord]:
        self.follower.close()
        self._thread.join(HANG)
        assert not self._thread.is_alive()
        if self.error:
            raise self.error
        return self.records

    def __enter__(self) -> Following:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


# ----------------------------------------------------------------------------------------------- what it returns


@pytest.mark.usefixtures("_notified")
def test_records_come_as_they_are_saved(path: Path) -> None:
    with create(path) as log:
        log.save(CommitState(1), [entry(1), entry(2)])
        with Following(path) as following:
            following.until(lambda records: len(records) == 5)
            for index in range(3, 300):
                log.save(None, [entry(index)])
                if index % 50 == 0:
                    log.save_snap(SnapshotMarker(index))
            following.until_entry(299)
            found = following.close()
    assert len(segments(path)) > 2
    assert found == list(WALReader(path))


def test_half_a_save_is_not_seen(path: Path) -> None:
    with create(path) as log:
        log.save(None, [entry(1)])
        (segment,) = segments(path)
        before = segment.read_bytes()
        start = frames.frames(segment)[-1].end
        log.save(CommitState(2), [entry(2), entry(3)])
        after = segment.read_bytes()
        overwrite(segment, start, before[start:])
        with WALReader(path).follow(timeout_s=0) as follower:
            assert entries(list(follower)) == [entry(1)]
            for size in range(start, frames.frames(after)[-1].end - 8, 7):
                overwrite(segment, start, after[start:size] + bytes(len(after) - size))
                assert list(follower) == []
            overwrite(segment, start, after[start:])
            assert [record.value for record in follower] == [entry(2), entry(3), CommitState(2)]


def test_it_starts_at_any_entry(path: Path) -> None:
    """Without a snapshot there, in any segment, and also with entries that are not written yet."""
    with create(path) as log:
        for index in range(1, 301):
            log.save(CommitState(index), [entry(index)])
        starts = [int(segment.name[17:33], 16) for segment in segments(path)[1:]]
        assert len(starts) > 2
        for first in (1, 2, 30, *starts, starts[0] - 1, starts[0] + 1, 300, 301, 303):
            with WALReader(path).follow(first, timeout_s=0) as follower:
                assert entries(list(follower)) == [entry(index) for index in range(first, 301)]
        with WALReader(path).follow(303, timeout_s=0) as late, WALReader(path).follow(301, timeout_s=0) as follower:
            for index in range(301, 305):
                log.save(CommitState(index), [entry(index)])
            assert [record.value for record in late][:2] == [CommitState(302), entry(303)]
            assert [record.value for record in follower][:2] == [CommitState(300), entry(301)]


def test_every_entry_comes_that_replaces_a_seen_one(path: Path) -> None:
    with create(path, replace=True) as log:
        log.save(None, [entry(index) for index in range(1, 63)])
        with WALReader(path).follow(60, timeout_s=0) as follower:
            assert entries(list(follower)) == [entry(60), entry(61), entry(62)]
            new = [entry(index, b"new") for index in range(50, 63)]
            log.save(None, new)
            log.save(None, new[10:])
            assert entries(list(follower)) == [*new, *new[10:]]


def test_it_ends_after_a_timeout_and_can_continue(path: Path) -> None:
    with create(path) as log, WALReader(path).follow(1, timeout_s=0.001) as follower:
        for index in range(1, 4):
            assert entries(list(follower)) == []
            log.save(None, [entry(index)])
            assert entries(list(follower)) == [entry(index)]


def test_purged_entries_are_compacted(path: Path) -> None:
    """That is no damage. A follower that is past them does not notice."""
    with create(path) as log:
        for index in range(1, 301):
            log.save(CommitState(index), [entry(index)])
        log.save_snap(SnapshotMarker(300))
        with WALReader(path).follow(1) as late, WALReader(path).follow(300) as follower:
            log.release(SnapshotMarker(300))
            assert len(wal.purge(path, SnapshotMarker(300), fs=UNSYNCED)) > 2
            for _ in range(2):
                with pytest.raises(wal.CompactedError) as caught:
                    list(islice(late, 1000))
            assert caught.value.index < 300
            with pytest.raises(wal.CompactedError):
                WALReader(path).follow(1)
            assert next(record.value for record in follower if record.type is RecordType.ENTRY) == entry(300)


def test_it_continues_after_restarts_of_the_writer(path: Path) -> None:
    """Also if the writer left half a save, which is truncated."""
    create(path).close()
    with Following(path) as following:
        for index in range(1, 30, 2):
            with reopen(path) as log:
                log.save(CommitState(index), [entry(index)])
                torn = segments(path)[-1]
                end = frames.frames(torn)[-1].end
            overwrite(torn, end, bytes.fromhex("1f000000000000d8"))
            with reopen(path) as log:
                assert log.repaired
                log.save(None, [entry(index + 1)])
        following.until_entry(30)
        assert following.close() == list(WALReader(path))


@pytest.mark.posix("fork")
def test_it_continues_after_writers_are_killed(path: Path) -> None:
    create(path).close()
    numbers = random.Random(3)

    def write() -> None:
        log = reopen(path)
        while True:
            log.save(CommitState(log.last_index), [entry(log.last_index + 1), entry(log.last_index + 2)])

    with Following(path) as following:
        for _ in range(5):
            wanted = len(following.records) + numbers.randrange(60)
            with Child(write):
                following.until(lambda records, wanted=wanted: len(records) > wanted)  # type: ignore[misc]
        with reopen(path) as log:
            log.save(None, [entry(log.last_index + 1)])
            last = log.last_index
        following.until_entry(last)
        assert following.close() == list(WALReader(path))


# ------------------------------------------------------------------------------------------------- what is wrong


@pytest.mark.usefixtures("_impatient", "_notified")
def test_damage_is_raised_when_nothing_comes(path: Path) -> None:
    """With its place, and again at each further step."""
    with create(path) as log:
        for index in range(1, 10):
            log.save(CommitState(index), [entry(index)])
        records = list(WALReader(path))
    place = records[-4]
    flip_bit(place.path, 8 * (place.offset + 30))
    with WALReader(path).follow() as follower:
        assert list(islice(follower, len(records) - 4)) == records[:-4]
        for _ in range(2):
            with pytest.raises(wal.CorruptionError) as caught:
                next(follower)
            assert (caught.value.path, caught.value.offset) == (place.path, place.offset)


@pytest.mark.usefixtures("_impatient")
def test_a_torn_write_is_not_damage(path: Path) -> None:
    """The writer may have died, and the next one truncates it."""
    with create(path) as log:
        log.save(None, [entry(1)])
        (segment,) = segments(path)
        overwrite(segment, frames.frames(segment)[-1].end, bytes.fromhex("1f000000000000d8"))
        with WALReader(path).follow(1, timeout_s=0.1) as follower:
            assert entries(list(follower)) == [entry(1)]


def test_a_damaged_segment_with_a_successor_is_damage_at_once(path: Path) -> None:
    with create(path) as log:
        for index in range(1, 200):
            log.save(None, [entry(index)])
    first, *_ = segments(path)
    truncate(first, first.stat().st_size - 8)
    with WALReader(path).follow() as follower, pytest.raises(wal.CorruptionError) as caught:
        list(follower)
    assert caught.value.path == first


def test_a_log_that_lost_what_was_followed_is_damage(path: Path) -> None:
    with create(path) as log:
        log.save(None, [entry(1)])
    with WALReader(path).follow() as follower:
        *_, last = islice(follower, 3)
        truncate(last.path, last.offset)
        with pytest.raises(wal.CorruptionError):
            next(follower)


@pytest.mark.usefixtures("_impatient")
def test_a_removed_log_is_not_found(path: Path) -> None:
    create(path).close()
    with WALReader(path).follow() as follower:
        list(islice(follower, 2))
        shutil.rmtree(path)
        with pytest.raises(wal.WALNotFoundError):
            next(follower)


def test_wrong_arguments_are_refused_and_leave_nothing_open(path: Path) -> None:
    create(path).close()
    before = open_descriptors()
    with pytest.raises(ValueError, match="at least 1"):
        WALReader(path).follow(0)
    shutil.rmtree(path)
    path.mkdir()
    with pytest.raises(wal.WALNotFoundError):
        WALReader(path)
    assert open_descriptors() == before


# ------------------------------------------------------------------------------------------------------- its end


@pytest.mark.usefixtures("_notified")
def test_any_thread_can_close_it(path: Path) -> None:
    """While it waits, while it reads, and before it starts: the iteration ends, and nothing else happens."""
    with create(path) as log:
        log.save(None, [entry(index) for index in range(1, 100)])
        before = open_descriptors()
        for wanted in (0, 1, 50, 101, 101):
            following = Following(path)
            following.until(lambda records, wanted=wanted: len(records) >= wanted)  # type: ignore[misc]
            following.close()
            assert list(following.follower) == []
            following.follower.close()
        assert open_descriptors() == before


@pytest.mark.slow(everywhere=True)
def test_closing_at_any_moment_ends_the_iteration(path: Path) -> None:
    """Before any system call of the iterating thread."""
    with create(path) as log:
        for index in range(1, 200):
            log.save(None, [entry(index)])

    class Closing(FaultyFileSystem):
        number = -1

        def _run(self, name: str, call: Callable[..., Any], *args: Any) -> Any:
            if len(self.trace) == self.number:
                closer = threading.Thread(target=follower.close)
                closer.start()
                closer.join(HANG)
                assert not closer.is_alive()
            return super()._run(name, call, *args)

    for number in range(3, 100):
        fs = Closing()
        follower = WALReader(path, fs=fs).follow(timeout_s=0)
        fs.number = number
        found = list(follower)
        assert not fs.open_descriptors
        if len(fs.trace) <= number:
            break
        assert len(found) <= 206
    assert number > 10


@pytest.mark.one_quick_case
@pytest.mark.posix("fork")
@pytest.mark.parametrize("method", ["poll", "close"])
@pytest.mark.parametrize("is_in_thread", [True, False], ids=["thread", "signal handler"])
def test_a_call_during_close_does_not_crash_the_interpreter(path, monkeypatch, method, is_in_thread):
    """The follower's generator has stopped in a ``yield from``, and is closing its file when the second call comes."""
    monkeypatch.setattr(module, "BATCH_RECORDS", 1)
    create(path).close()
    interruptions, results = [], []

    class Interrupting(FaultyFileSystem):
        def _run(self, name, call, *args):
            if name == "close" and interruptions:
                interruptions.pop()()
            return super()._run(name, call, *args)

    def close():
        fs = Interrupting()
        follower = WALReader(path, fs=fs).follow()
        assert next(follower).type is not RecordType.ENTRY
        assert fs.open_descriptors

        def call():
            results.append(getattr(follower, method)())

        interruptions.append((lambda: comes_to_its_end(call)) if is_in_thread else call)
        follower.close()
        return results, fs.open_descriptors

    assert in_child(close) == repr(([[] if method == "poll" else None], set()))


@pytest.mark.posix("pthread_kill")
def test_a_signal_handler_can_close_it(path: Path) -> None:
    create(path).close()
    with WALReader(path).follow() as follower:
        before = signal.signal(signal.SIGUSR1, lambda *_: follower.close())
        try:
            list(islice(follower, 2))
            main = threading.main_thread().ident
            assert main
            threading.Timer(0, signal.pthread_kill, (main, signal.SIGUSR1)).start()
            assert list(follower) == []
        finally:
            signal.signal(signal.SIGUSR1, before)


def test_nothing_is_lost_unnoticed_after_an_interrupt(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with create(path) as log:
        log.save(None, [entry(1)])
    fs = FaultyFileSystem()
    with WALReader(path, fs=fs).follow() as follower:
        fs.fail("pread", error=KeyboardInterrupt())
        with pytest.raises(KeyboardInterrupt):
            next(follower)
        with pytest.raises(InterruptedError):
            next(follower)


def test_a_dropped_follower_leaves_nothing_open(path: Path) -> None:
    create(path).close()
    before = open_descriptors()
    next(WALReader(path).follow())
    assert open_descriptors() == before


# ------------------------------------------------------------------------------------------------------ its costs


def test_a_look_costs_the_same_however_long_the_log_is(path: Path) -> None:
    """It opens one file, does not list the directory, and never asks for the times of a file."""
    with create(path) as log:
        for index in range(1, 500):
            log.save(None, [entry(index)])
        assert len(segments(path)) > 5
        fs = FaultyFileSystem()
        with WALReader(path, fs=fs).follow(490, timeout_s=0) as follower:
            list(follower)
            for index in range(500, 510):
                log.save(None, [entry(index)])
                fs.trace.clear()
                assert entries(list(follower)) == [entry(index)]
                assert fs.trace.count("open") <= 2
                assert "listdir" not in fs.trace


@pytest.mark.slow(everywhere=True)
def test_it_sleeps_while_nothing_changes(path: Path) -> None:
    watched = watch.Watch(path.parent)
    notified = watched.is_notified
    watched.close()
    if not notified:
        pytest.skip("this system does not report changes")
    create(path).close()
    fs = FaultyFileSystem()
    with WALReader(path, fs=fs).follow(timeout_s=0.3) as follower:
        fs.trace.clear()
        list(follower)
    assert fs.trace.count("open") <= 3


@pytest.mark.parametrize("is_remote", [False, True])
def test_poll_after_next_skips_nothing(memory, is_remote):
    location, open_reader = (memory.as_uri(), wal.open_reader) if is_remote else (memory, WALReader)
    with wal.open_storage(location)[0] as storage:
        storage.save(None, [Entry(wal.NEXT)] * 5)
        with open_reader(location).follow(index=1, timeout_s=0) as follower:
            records = [next(follower)]
            storage.save(None, [Entry(wal.NEXT)] * 2)
            while batch := follower.poll():
                records += batch
            storage.save(None, [Entry(wal.NEXT)] * 2)
            records.append(next(follower))
        assert [record.value.index for record in records if record.type is RecordType.ENTRY] == [*range(1, 9)]
        assert follower.poll() == []  # it is closed
