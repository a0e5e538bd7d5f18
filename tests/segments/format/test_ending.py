"""How a segment ends: clean, torn, or corrupt."""

from __future__ import annotations

import random
from collections.abc import Callable
from pathlib import Path

import pytest

from support.damage import PAGE, SECTOR, flipped, noise
from support.frames import CRC, ENTRY, FIRST_HEAD, METADATA, SNAPSHOT, STATE, Save, frame, frames, segment
from wal import TornWriteError
from wal._segments.format.decoder import CHUNK_BYTES, Decoder, Position, read_frame
from wal._segments.format.decoder import FIRST_HEAD as FIRST_HEAD_TYPES
from wal._segments.format.ending import classify, footer

ONE: Save = [(ENTRY, b"one " * 20)]
TWO: Save = [(ENTRY, b"two " * 20), (ENTRY, b"three " * 20), (STATE, b"four")]
LARGE: Save = [(ENTRY, random.Random(number).randbytes(390)) for number in range(15)]
ROOM = 2 * PAGE
FRAME_START = 24  # the bytes before the data of a record in LARGE, rounded up to a multiple of 8
PAGES: Save = [(ENTRY, noise(ROOM))]


def ending(data: bytes, *, is_last: bool = True) -> str:
    """Return how a segment ends, with the number of its complete saves after the head."""
    reader = Decoder(lambda at, length: data[at : at + max(length, 0)], len(data), head=FIRST_HEAD_TYPES)
    saves = len(list(reader)) - 1
    error = classify(reader, Path("segment"), is_last=is_last)
    if error is None:
        return f"clean {saves}"
    if isinstance(error, TornWriteError):
        assert error.offset == reader.end.offset
        return f"torn {saves}"
    return "corrupt"


def lose(data: bytes, number: int, fill: Callable[[int], bytes] = bytes) -> bytes:
    """Replace a frame."""
    lost = frames(data)[number]
    return data[: lost.offset] + fill(lost.end - lost.offset) + data[lost.end :]


def closed(data: bytes, *, end: int = 0, crc: int = 0) -> bytes:
    """Add the footer of a closed log, which may be wrong."""
    last = frames(data)[-1]
    found, offset = footer(last.end + end, last.crc ^ crc)
    return data.ljust(offset, b"\0") + found


def test_what_the_end_of_a_segment_means() -> None:
    synced = segment([FIRST_HEAD], [ONE], [TWO])  # a sync after each save
    group = segment([FIRST_HEAD], [ONE, TWO])  # one sync for both saves
    go = segment([FIRST_HEAD], [ONE], [TWO], has_save_marks=False)
    long = segment([FIRST_HEAD], [[(ENTRY, bytes(CHUNK_BYTES - SECTOR))]])  # its footer starts the next chunk
    type_bit = 8 * (frames(synced)[-1].offset + 9)
    for what, data, expected in (
        ("nothing", b"", "corrupt"),
        ("only zeros", bytes(ROOM), "corrupt"),
        ("only a head", segment([FIRST_HEAD]), "clean 0"),
        ("a head without its last record", lose(segment([FIRST_HEAD]), 2), "corrupt"),
        ("a head with another order", segment([[(METADATA, b""), (CRC, b""), (SNAPSHOT, b"")]]), "corrupt"),
        ("all saves", synced, "clean 2"),
        ("all saves, then zeros", synced + bytes(ROOM), "clean 2"),
        ("all saves, then garbage", synced + noise(100), "torn 2"),
        ("all saves, then zeros and a last byte", synced + bytes(ROOM) + b"\1", "torn 2"),
        ("the last save is lost", lose(synced, -3) + bytes(ROOM), "torn 1"),
        ("the last record is lost", lose(synced, -1) + bytes(ROOM), "torn 1"),
        ("an earlier save is lost", lose(synced, 3), "corrupt"),
        ("an earlier save is lost, but no sync came after it", lose(group, 3), "torn 0"),
        ("the type of the last record is unknown", flipped(synced, 8 * (frames(synced)[-1].offset + 9) + 6), "corrupt"),
        ("the save mark of the last record is wrong", flipped(synced, 8 * frames(synced)[-1].offset + 59), "corrupt"),
        ("a closed log", closed(synced), "clean 2"),
        ("a closed log with damage to its last save", lose(closed(synced), -1, noise), "corrupt"),
        ("a closed log whose last save reads as zeros", lose(closed(segment([FIRST_HEAD], [ONE])), -1), "corrupt"),
        ("a closed log with another CRC", closed(synced, crc=1), "corrupt"),
        ("a crash after a closed log was opened again", closed(synced, end=-24) + noise(100), "torn 2"),
        ("garbage in the chunk before a footer", flipped(closed(long), 8 * (CHUNK_BYTES - 1)), "torn 1"),
        ("a closed log whose last pages read as zeros", lose(closed(segment([FIRST_HEAD], [PAGES])), -1), "corrupt"),
        ("a cut record that contains frames", synced + frame(ENTRY, bytes(1) + synced, 5, True, True)[:-8], "torn 2"),
        ("a footer that was cut short", closed(synced)[:-10], "torn 2"),
        ("two bits of the last type are wrong", flipped(flipped(synced, type_bit + 5), type_bit + 6), "torn 1"),
        ("the last type and its data are wrong", flipped(synced, type_bit + 6).replace(b"four", b"fou?"), "torn 1"),
        ("garbage, then part of a later save", synced + noise(96) + segment([ONE])[:-8], "torn 2"),
        ("a Go log with half a head", segment([FIRST_HEAD[:2]], has_save_marks=False), "corrupt"),
        ("a Go log that ends inside a record", go + frame(ENTRY, b"\1" * 50, 5)[:-20], "torn 6"),
        ("a Go log with a hole in its last record", go + frame(ENTRY, bytes(1500) + b"\1", 5), "torn 6"),
        ("a Go log", go, "clean 6"),
        ("a Go log without its last record", lose(go, -1) + bytes(ROOM), "clean 5"),
        ("a Go log whose last record has lost a sector", go + frame(ENTRY, bytes(1000), 5), "torn 6"),
        ("a Go log whose last record has a wrong CRC", go + frame(ENTRY, b"\1" * 1000, 5), "corrupt"),
        ("a Go log without an earlier record", lose(go, 3), "corrupt"),
    ):
        assert ending(data) == expected, what
        assert ending(data, is_last=False) == (expected if expected.startswith("clean") else "corrupt"), what


@pytest.mark.slow
def test_no_damage_to_a_closed_log_is_taken_for_a_crash() -> None:
    data = closed(segment([FIRST_HEAD], [ONE], [TWO]))
    end = frames(data)[-1].end
    for bit in range(8 * end):
        assert ending(flipped(data, bit)) in ("corrupt", "clean 2"), bit
    for length in 8, SECTOR, PAGE:
        for start in range(0, end, length):
            for fill in bytes, noise:
                stop = min(start + length, len(data))
                assert ending(data[:start] + fill(stop - start) + data[stop:]) == "corrupt"


def test_a_footer_counts_only_at_its_place() -> None:
    """A copy of it may be in the data of a record."""
    for size in range(0, PAGE + 200, 8):
        data = segment([FIRST_HEAD], [[(ENTRY, bytes(size))]])
        found, offset = footer(len(data), frames(data)[-1].crc)
        assert offset % PAGE == 0
        assert 8 <= offset - len(data) < PAGE + 8
        assert ending(data.ljust(offset, b"\0") + found) == "clean 1"
        assert ending(data.ljust(offset + 8, b"\0") + found) == "torn 1"
        assert ending(data.ljust(offset + PAGE, b"\0") + found) == "torn 1"
        assert ending(data + bytes(8) + found) == ("clean 1" if offset == len(data) + 8 else "torn 1")


# Reported in https://github.com/etcd-io/etcd/issues/5230: A record was torn at a page boundary, and the node did not
# start.
def test_a_torn_save_is_recovered_whichever_of_its_sectors_are_there() -> None:
    before, after = segment([FIRST_HEAD], [ONE]), segment([FIRST_HEAD], [ONE], [LARGE])
    sectors = range(len(before) // SECTOR * SECTOR, len(after), SECTOR)
    assert len(sectors) == 13
    outcomes = set()
    for chosen in range(1, 1 << 13):
        data = bytearray(before.ljust(len(after) + SECTOR, b"\0"))
        for number, at in enumerate(sectors):
            if chosen >> number & 1:
                data[at : at + SECTOR] = after[at : at + SECTOR].ljust(SECTOR, b"\0")
        outcomes.add(outcome := ending(bytes(data)))
        assert outcome == ("clean 2" if chosen == (1 << 13) - 1 else "torn 1")
    assert len(outcomes) == 2


@pytest.mark.slow
def test_a_torn_save_is_recovered_wherever_it_stops_and_whatever_follows() -> None:
    before, after = segment([FIRST_HEAD], [ONE]), segment([FIRST_HEAD], [ONE], [LARGE])
    padding = after[frames(after)[-1].offset + 7] & 7
    for fill, step in (b"", 1), (bytes(ROOM), 7), (noise(300), 7), (noise(300) + bytes(ROOM), 7):
        for size in range(len(before) + 8, len(after) - padding, step):
            assert ending(after[:size] + fill) == "torn 1", size


@pytest.mark.slow
def test_a_torn_save_of_a_go_log_loses_no_earlier_record() -> None:
    """Its records are not tied together, so each one that is there counts."""
    before, after = (
        segment([FIRST_HEAD], [ONE], has_save_marks=False),
        segment([FIRST_HEAD], [ONE], [LARGE], has_save_marks=False),
    )
    for size in range(len(before) + 8, len(after), 8):
        complete = sum(frame.end <= size for frame in frames(after)) - 1
        cut = next(frame for frame in frames(after) if frame.end > size)
        if size == cut.offset:
            assert ending(after[:size]) == ending(after[:size] + bytes(ROOM)) == f"clean {complete}", size
            continue
        assert ending(after[:size]) == f"torn {complete}", size
        # A crash loses whole sectors, so zeros that start inside the record's last sector are damage. If the start of
        # its frame is incomplete, the record is not known to reach any further.
        end = cut.end if size >= cut.offset + FRAME_START else cut.offset + FRAME_START
        has_lost_sector = any(at % SECTOR == 0 for at in range(size, end))
        assert ending(after[:size] + bytes(ROOM)) == (f"torn {complete}" if has_lost_sector else "corrupt"), size
    for at in range(len(before) // SECTOR * SECTOR + SECTOR, len(after), SECTOR):  # a hole
        complete = sum(frame.end <= at for frame in frames(after)) - 1
        has_later_record = frames(after)[-1].offset >= at + SECTOR  # which may have been acknowledged
        expected = "corrupt" if has_later_record else f"torn {complete}"
        assert ending(after[:at] + bytes(SECTOR) + after[at + SECTOR :]) == expected, at


def test_data_that_contains_frames_hides_no_damage_and_does_not_look_like_a_later_save() -> None:
    inner = segment([FIRST_HEAD], [ONE], [TWO])
    for shift in range(8):
        nested = (ENTRY, bytes(shift) + inner)
        whole = segment([FIRST_HEAD], [ONE], [[nested, (ENTRY, b"last")]])
        at = frames(whole)[-2].offset
        torn = whole[: at + 100] + bytes(200) + whole[at + 300 :]
        assert ending(torn) == "torn 1"  # the record after it continues its CRC, so its data is skipped
        synced_later = torn + segment([ONE], crc=frames(whole)[-1].crc)
        assert ending(synced_later) == "corrupt"


def test_a_torn_record_that_contains_frames_is_torn_wherever_it_stops() -> None:
    """The frames inside say that everything before them was synced, but they are only data."""
    value = b"".join(bytes(shift) + segment([FIRST_HEAD], [ONE], [TWO]) for shift in range(8)) + bytes(SECTOR)
    for has_save_marks in True, False:
        before = segment([FIRST_HEAD], [ONE], has_save_marks=has_save_marks)
        whole = segment([FIRST_HEAD], [ONE], [[(ENTRY, value)]], has_save_marks=has_save_marks)
        for size in range(len(before) + 24, len(whole) - SECTOR, 8):
            torn = whole[:size].ljust(len(whole) + SECTOR, b"\0")
            assert ending(torn) == ending(before).replace("clean", "torn"), size
        if has_save_marks:
            later = segment([ONE], crc=frames(whole)[-1].crc)
            assert ending(whole[:-SECTOR] + noise(SECTOR) + later) == "corrupt"


def test_a_later_save_is_found_anywhere_in_a_large_segment() -> None:
    before, later = segment([FIRST_HEAD], [ONE]), segment([[(STATE, b"")]], crc=7)
    for gap in (8, 16, *range((1 << 16) - 80, (1 << 16) + 80, 8), 1 << 22):
        assert ending(before + bytes(gap) + later) == "corrupt"


@pytest.mark.parametrize(("save", "has_save_marks"), [(ONE, False), (ONE, True), ([(STATE, b"")], True)])
def test_what_a_writer_adds_after_the_size_was_taken_is_ignored(save: Save, has_save_marks: bool) -> None:
    data = segment([FIRST_HEAD], [save], [save], has_save_marks=has_save_marks)
    last = frames(data)[-1]
    for size in range(last.offset, last.end):
        reader = Decoder(lambda at, length: data[at : at + max(length, 0)], size)
        assert [*reader][-1][-1].end == last.offset
        assert read_frame(reader.read, size, last.offset) is None
        assert not list(Decoder(reader.read, size, Position(last.offset, None)))
        error = classify(reader, Path("segment"), is_last=True)
        assert error is None if size == last.offset else isinstance(error, TornWriteError)
    assert list(Decoder(reader.read, last.end, Position(last.offset, None)))


def test_a_large_segment_is_read_in_bounded_pieces() -> None:
    def read(at: int, length: int) -> bytes:
        assert length <= 1 << 18
        return data[at : at + length]

    data = segment([FIRST_HEAD], [[(ENTRY, bytes(30_000))]] * 40) + bytes(1 << 20)
    assert len(list(reader := Decoder(read, len(data)))) == 41
    assert classify(reader, Path("segment"), is_last=True) is None
