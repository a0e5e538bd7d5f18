"""Reading a log while it is written, repaired, or purged."""

from __future__ import annotations

import errno
import functools
import threading
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import pytest

import wal
from support.damage import zero
from support.faults import FaultyFileSystem
from support.formats import BOTH_FORMATS
from support.logs import segments
from support.sample_logs import create, create_segments
from wal import CommitState, Entry, RecordType, SnapshotMarker

pytestmark = BOTH_FORMATS

ENTRY, METADATA, SNAPSHOT, STATE = RecordType.ENTRY, RecordType.METADATA, RecordType.SNAPSHOT, RecordType.STATE

# ---------------------------------------------------------------------------------------------- next to a writer


def save_numbers(log: wal.WAL[Any], first: int, number: int) -> None:
    """Make saves that a reader can check: entries 2n - 1 and 2n and the state 2n, of growing sizes."""
    for n in range(first, first + number):
        log.save(CommitState(2 * n), [Entry(2 * n - 1, b"%d" % n * (n % 200)), Entry(2 * n, b"%d" % n)])


def assert_prefix(contents: wal.LogContents[Any]) -> int:
    """Check that the contents are those after a whole number of saves, and return it."""
    saves = len(contents.entries) // 2
    assert contents.state == CommitState(2 * saves)
    assert contents.entries == [
        Entry(index, b"%d" % (index + 1 >> 1) * ((index + 1 >> 1) % 200 if index & 1 else 1))
        for index in range(1, 2 * saves + 1)
    ]
    return saves


@pytest.mark.slow
def test_a_reader_next_to_a_writer_sees_whole_saves(path: Path) -> None:
    """Whenever it reads, also while a segment is started, and it never gets an error."""
    with create(path, sync=False) as log:
        go_on = threading.Semaphore(0)

        def write() -> None:
            for first in range(1, 301, 2):
                go_on.acquire()
                save_numbers(log, first, 2)

        thread = threading.Thread(target=write)
        thread.start()
        seen = 0
        for number in range(150):
            go_on.release()
            if number % 3 == 0:
                saves = wal.verify(path).entries // 2
            elif number % 3 == 1:
                saves = [0, *(record.value.committed for record in wal.WALReader(path) if record.type is STATE)][
                    -1
                ] // 2
            else:
                saves = assert_prefix(wal.WALReader(path).read_all())
            assert saves >= seen
            seen = saves
        thread.join()
        assert assert_prefix(wal.WALReader(path).read_all()) == 300


class Interrupted(FaultyFileSystem):
    """Makes calls of its own before the calls with the given numbers."""

    def __init__(self, interruptions: Mapping[int, Callable[[], object]]) -> None:
        super().__init__()
        self.interruptions = dict(interruptions)

    def _run(self, name: str, call: Callable[..., Any], *args: Any) -> Any:
        if interruption := self.interruptions.pop(len(self.trace), None):
            interruption()
        return super()._run(name, call, *args)


@pytest.mark.proof
def test_saves_between_any_two_calls_of_a_reader_do_no_harm(path: Path) -> None:
    for saves, before in [(1, 20), (15, 1), (30, 20)]:
        directory = path / f"{saves}-{before}"
        with create(directory, sync=False) as log:
            save_numbers(log, 1, before)
            made = [before]

            def write(log: wal.WAL[Any] = log, made: list[int] = made, saves: int = saves) -> None:
                save_numbers(log, made[-1] + 1, saves)
                made.append(made[-1] + saves)

            for number in range(25):
                known, fs = made[-1], Interrupted({number: write})
                contents = wal.WALReader(directory, fs=fs).read_all()
                assert contents.tail is None
                assert known <= assert_prefix(contents) <= made[-1]
                if fs.interruptions:
                    break  # the reader was done before
        assert number > 6


@pytest.mark.slow(everywhere=True)
def test_half_a_write_is_not_damage(path: Path) -> None:
    """A write may look incomplete at one call of a reader, and be complete some calls later."""
    with create(path) as log:
        save_numbers(log, 1, 3)
        (segment,) = segments(path)
        old, start = segment.read_bytes(), wal.verify(path).bytes
        save_numbers(log, 4, 2)
        new, end = segment.read_bytes(), wal.verify(path).bytes
    calls = FaultyFileSystem()
    wal.WALReader(path, fs=calls).read_all()

    def put(size: int) -> None:
        with segment.open("r+b") as file:
            file.seek(start)
            file.write(new[start:size])

    seen = set()
    for later in (1, 2, 3):
        for number in range(1, len(calls.trace)):
            for stop in range(start, end, 17):
                segment.write_bytes(old)
                fs = Interrupted({number: functools.partial(put, stop), number + later: functools.partial(put, end)})
                contents = wal.WALReader(path, fs=fs).read_all()
                seen.add(assert_prefix(contents))
                assert contents.tail is None or contents.tail.offset >= start
    assert seen == {3, 4, 5}


def test_damage_is_not_torn_if_a_new_segment_has_appeared(path: Path) -> None:
    create_segments(path, 2)
    first, second = segments(path)
    zero(first, first.stat().st_size - 8, first.stat().st_size)
    hidden = second.with_suffix(".hidden")
    second.rename(hidden)
    alone = FaultyFileSystem()
    assert wal.WALReader(path, fs=alone).read_all().tail

    for number in range(alone.trace.index("pread") + 1):
        with pytest.raises(wal.CorruptionError) as caught:
            wal.WALReader(path, fs=Interrupted({number: functools.partial(hidden.rename, second)})).read_all()
        assert type(caught.value) is wal.CorruptionError
        assert caught.value.path == first
        second.rename(hidden)


# ------------------------------------------------------------------------------------------------ next to a purge


class Purged(FaultyFileSystem):
    """Removes the first segments when the ``number``-th file is opened, after they were listed."""

    def __init__(self, path: Path, remove: int, number: int = 1) -> None:
        super().__init__()
        self.doomed = segments(path)[:remove]
        self.number = number

    def open(self, path: Path, flags: int) -> int:
        self.number -= 1
        if not self.number:
            for segment in self.doomed:
                segment.unlink()
        return super().open(path, flags)


def test_segments_can_be_purged_while_they_are_read(path: Path) -> None:
    """What returns everything at once starts again. An iteration cannot take back what it has returned."""
    for number in (1, 2, 3):
        entries = create_segments(path / f"{number}", 5)
        with pytest.raises(wal.SnapshotNotFoundError, match="pass its marker"):
            wal.WALReader(path / f"{number}", fs=Purged(path / f"{number}", 3, number)).read_all()
        create_segments(path / f"{number} marker", 5)
        fs = Purged(path / f"{number} marker", 3, number)
        assert wal.WALReader(path / f"{number} marker", SnapshotMarker(7), fs=fs).read_all().entries == entries[7:]
        create_segments(path / f"{number} markers", 5)
        fs = Purged(path / f"{number} markers", 3, number)
        assert wal.valid_snapshots(path / f"{number} markers", fs=fs) == [SnapshotMarker(7), SnapshotMarker(9)]
    create_segments(path / "iterated", 5)
    fs = Purged(path / "iterated", 3, 3)  # the head of the newest segment is read first
    with pytest.raises(wal.WALNotFoundError, match="purged") as caught:
        list(wal.WALReader(path / "iterated", fs=fs))
    assert caught.value.path == fs.doomed[1]
    assert not fs.open_descriptors


def test_a_read_starts_again_however_often_it_meets_a_purge(path: Path) -> None:
    class Purging(FaultyFileSystem):
        def open(self, path: Path, flags: int) -> int:
            if len(segments(path.parent)) > 1:
                path.unlink()
            return super().open(path, flags)

    create_segments(path, 10)
    assert wal.valid_snapshots(path, fs=Purging()) == [SnapshotMarker(19)]


def test_a_file_that_is_listed_but_never_there_does_not_hang(path: Path) -> None:
    create_segments(path, 2)
    fs = FaultyFileSystem()
    fs.fail("open", error=errno.ENOENT, persistent=True)
    with pytest.raises(wal.WALNotFoundError):
        wal.valid_snapshots(path, fs=fs)
    assert fs.trace.count("open") == 2
