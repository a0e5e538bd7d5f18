"""
Exhaustive damage to small logs, with and without save marks.

Whatever happens to its bytes, a log gives the same records; or fewer complete saves, if a crash may have caused the
damage; or an error that says where it is.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from functools import cache
from itertools import pairwise
from typing import Any, NamedTuple

import pytest

import wal
from support.damage import SECTOR, flipped, noise
from support.formats import BOTH_FORMATS
from support.frames import CRC, ENTRY, FIRST_HEAD, METADATA, SNAPSHOT, STATE, frames, segment
from support.images import HERE, Files, read
from wal import CommitState, Entry, SnapshotMarker

pytestmark = BOTH_FORMATS

SAVES: list[list[Entry | CommitState | SnapshotMarker]] = [
    [Entry(1, b"one")],
    [Entry(2, b"two"), Entry(3, b"three"), CommitState(2)],
    [CommitState(3)],
    [SnapshotMarker(2)],
    [Entry(4, bytes(24))],
    [Entry(4, b"four again"), Entry(5, b"\xff" * 50, 7), CommitState(300)],
    [Entry(6)],
    [SnapshotMarker(5)],
    [Entry(7, b"seven"), Entry(8, b"eight"), CommitState(7)],
    [Entry(9, b"nine"), Entry(10, b"ten")],
]
TYPES: dict[Any, int] = {Entry: ENTRY, CommitState: STATE, SnapshotMarker: SNAPSHOT}

Place = tuple[str, int]
"""The name of a segment and an offset in it. Places sort as the bytes of the log do."""


class Sample(NamedTuple):
    """
    An undamaged log.

    Attributes:
        files: Its segments. The last one has a sector of reserved space.
        records: What a reader yields.
        frames: Where each frame starts.
        ends: Where each complete save ends, and how many records there are up to there.
        groups: Where each group of saves starts: what was written after a sync of everything before it.
        heads: Where the head of each segment ends.
        has_save_marks: Whether it has save marks. If not, each record is a save and a group.
    """

    files: Files
    records: list[wal.LogRecord]
    frames: list[Place]
    ends: dict[Place, int]
    groups: list[Place]
    heads: dict[str, int]
    has_save_marks: bool

    @property
    def last(self) -> str:
        return max(self.files)

    @property
    def end(self) -> int:
        return max(self.ends)[1]

    def places(self, step: int, beyond: int = 64) -> Iterator[tuple[str, bytes, int]]:
        """Yield each segment with each offset in it, and a few after the end of the last one."""
        for name, data in self.files.items():
            for offset in range(0, self.end + beyond if name == self.last else len(data), step):
                yield name, data, offset


def sample(*, has_save_marks: bool, segments: int, saves_per_sync: int) -> Sample:
    files: Files = {}
    log = Sample(files, [], [], {}, [], {}, has_save_marks)
    records = crc = 0
    saves = [[(TYPES[type(record)], record.marshal()) for record in save] for save in SAVES]
    borders = [len(saves) * number // segments for number in range(segments + 1)]
    for number, (first, last) in enumerate(pairwise(borders)):
        head = [(CRC, b""), (METADATA, b""), (STATE, CommitState(3).marshal())] if number else FIRST_HEAD
        groups = [saves[at : min(at + saves_per_sync, last)] for at in range(first, last, saves_per_sync)]
        data = segment([head], *groups, crc=crc, has_save_marks=has_save_marks)
        name = f"{number:016x}-{[0, 4, 6][number]:016x}.wal"
        files[name] = data + bytes(SECTOR if number == segments - 1 else 0)
        for frame in frames(data):
            crc = frame.crc
            log.frames.append((name, frame.offset))
            if frame.synced_before is not False:
                log.groups.append((name, frame.offset))
            records += frame.type != CRC
            if frame.ends_save is not False:
                log.ends[name, frame.end] = records
        log.heads[name] = frames(data)[2 if number == 0 or has_save_marks else 1].end
    found, error = read(files)
    assert error is None
    assert len(found) == records
    log.records.extend(found)
    return log


@cache
def samples() -> list[Sample]:
    return [
        sample(has_save_marks=True, segments=1, saves_per_sync=1),
        sample(has_save_marks=True, segments=3, saves_per_sync=2),
        sample(has_save_marks=False, segments=1, saves_per_sync=1),
        sample(has_save_marks=False, segments=3, saves_per_sync=1),
    ]


def check(log: Sample, name: str, data: bytes, start: int, stop: int) -> str:
    """Read the log with ``data`` as one segment, which is damaged from ``start`` to ``stop``."""
    damaged = {**log.files, name: data}
    records, error = read(damaged)
    case = f"{name} from {start} to {stop}: {error!r} after {len(records)} of {len(log.records)} records"

    assert records == log.records[: len(records)], f"a wrong record: {case}"
    if error is not None and not isinstance(error, wal.TornWriteError):
        assert isinstance(error, wal.CorruptionError), case
        place = error.path.name, error.offset
        assert error.path.parent == HERE, case
        assert 0 <= error.offset <= len(damaged[error.path.name]), case
        assert place >= max((p for p in log.frames if p <= (name, start)), default=place), f"too early: {case}"
        return "error"

    end = max((place for place, count in log.ends.items() if count == len(records)), default=None)
    assert end is not None, f"not complete saves: {case}"
    assert end[0] == log.last, f"a segment was left out: {case}"
    assert all(place <= end for place in log.ends if place <= (name, start)), f"truncated before the damage: {case}"
    if error is None:
        assert not any(damaged[end[0]][end[1] :]), f"truncated without a word: {case}"
    else:
        assert (error.path.name, error.offset) == end, f"another end: {case}"
    if len(records) == len(log.records):
        return "same"
    assert not any(place >= (name, stop) for place in log.groups), f"later saves were truncated: {case}"
    assert start >= log.heads[name], f"truncated in a head: {case}"
    return "torn"


def test_a_flipped_bit_in_any_record_gives_no_wrong_record() -> None:
    log = samples()[1]
    outcomes = {
        check(log, name, flipped(data, offset * 8 + offset % 8), offset, offset + 1)
        for name, data, offset in log.places(7)
    }
    assert {"error", "torn"} <= outcomes


@pytest.mark.slow
def test_no_flipped_bit_gives_a_wrong_record_or_loses_acknowledged_saves() -> None:
    # The Go original panics at 2 percent of the flips, returns wrong records at a few, and would truncate acknowledged
    # records at 6 percent.
    for log in samples():
        outcomes: Counter[str] = Counter()
        for name, data, offset in log.places(1):
            for bit in range(8):
                is_type = (name, offset - 9) in log.frames
                if is_type and not log.has_save_marks:
                    continue  # nothing in the format of Go protects the type
                outcome = check(log, name, flipped(data, offset * 8 + bit), offset, offset + 1)
                is_mark = (name, offset - 7) in log.frames and 3 <= bit <= 6
                assert outcome == "error" or not (is_type or is_mark)  # a crash does not flip single bits
                outcomes[outcome] += 1
        assert outcomes["error"] > outcomes["same"] > 0  # in the padding and after the end
        assert (outcomes["torn"] > 0) == log.has_save_marks  # in the last group


@pytest.mark.slow
def test_no_lost_bytes_give_a_wrong_record_or_lose_acknowledged_saves() -> None:
    for log in samples():
        outcomes: Counter[str] = Counter()
        for length, step in (1, 1), (8, 8):
            for fill in b"\x00", b"\xff", b"\xa5":
                for name, data, start in log.places(step):
                    lost = data[:start] + fill * length + data[start + length :]
                    outcomes[check(log, name, lost, start, start + length)] += 1
        assert outcomes["error"] > outcomes["torn"]


@pytest.mark.slow
def test_no_range_of_zeros_is_taken_for_the_end_if_later_saves_are_intact() -> None:
    for log in samples():
        outcomes: Counter[str] = Counter()
        for name, data, start in log.places(8, beyond=0):
            for stop in range(start + 8, len(data), 56):
                outcomes[check(log, name, data[:start] + bytes(stop - start) + data[stop:], start, stop)] += 1
        assert outcomes["error"] > 0 < outcomes["torn"]


def test_a_sector_that_is_lost_or_holds_another_one_gives_no_wrong_record() -> None:
    for log in samples():
        sectors = [data[at : at + SECTOR] for data in log.files.values() for at in range(0, len(data), SECTOR)]
        for name, data, start in log.places(SECTOR, beyond=0):
            for other in [bytes(SECTOR), *sectors]:
                stop = min(start + SECTOR, len(data))
                check(log, name, data[:start] + other[: stop - start] + data[stop:], start, stop)


@pytest.mark.slow
def test_a_file_of_any_length_gives_its_complete_saves_unless_later_segments_follow() -> None:
    for log in samples():
        for name, data, size in log.places(1, beyond=SECTOR):
            outcome = check(log, name, data[:size], size, len(data))
            if name != log.last or size < log.heads[name]:
                assert outcome == "error"
            else:
                assert outcome == ("same" if size >= log.end else "torn")
                _, error = read({**log.files, name: data[:size]})
                assert (error is None) == ((name, size) in log.ends or size > log.end)


@pytest.mark.slow
def test_bytes_after_the_end_lose_nothing() -> None:
    for log in samples():
        for name, data in log.files.items():
            for length in range(1, 65, 3):
                for rest in bytes(length), b"\xa5" * length, bytes(length) + b"\x01", noise(length):
                    outcome = check(log, name, data + rest, len(data), len(data) + length)
                    assert outcome == ("same" if name == log.last or not any(rest) else "error")
