"""Saves to bytes and back."""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from support import frames
from support.archives import extract
from support.frames import CRC, ENTRY, METADATA, SNAPSHOT, STATE, Save
from wal._segments.format.decoder import CHUNK_BYTES, START, Decoder, Position, parse_frame
from wal._segments.format.encoder import encode
from wal._segments.format.format import RecordType

DATA = Path(__file__).parents[2] / "data"


def read(data: bytes, start: Position = START) -> tuple[list[Save], Decoder]:
    """Return the saves of a segment, and their reader."""
    reader = Decoder(lambda at, length: data[at : at + max(length, 0)], len(data), start)
    return [[(frame.type, frame.data) for frame in save] for save in reader], reader


def random_groups(numbers: random.Random) -> list[list[Save]]:
    def data() -> bytes:
        longest = numbers.choice([0, 10, 300, 300, 20_000, 2 * CHUNK_BYTES])
        return numbers.randbytes(numbers.randint(0, longest))

    types = METADATA, ENTRY, STATE, SNAPSHOT
    return [
        [[(numbers.choice(types), data()) for _ in range(numbers.randint(1, 4))] for _ in range(numbers.randint(1, 3))]
        for _ in range(4)
    ]


def test_the_writer_writes_what_the_format_says_and_the_reader_reads_it() -> None:
    for seed in range(100):
        numbers = random.Random(seed)
        groups, crc, has_save_marks = random_groups(numbers), numbers.getrandbits(32), seed % 4 > 0
        data, end = b"", crc
        for saves in groups:
            encoded, end = encode(saves, end, synced=True, has_save_marks=has_save_marks)
            data += encoded
        assert data == frames.segment(*groups, crc=crc, has_save_marks=has_save_marks)

        found, reader = read(data + bytes(100), Position(0, crc))
        saves = [save for saves in groups for save in saves]
        assert found == (saves if has_save_marks else [[record] for save in saves for record in save])
        assert reader.end == reader.stop == (len(data), end)
        assert (reader.last_sync is not None) == reader.has_save_marks == has_save_marks
        *_, block = Decoder(reader.read, len(data) - 8, Position(0, crc)).blocks()
        assert block.position(-1) == read(data[:-8], Position(0, crc))[1].end


@pytest.mark.slow
def test_frames_have_the_right_bytes_whatever_the_length_of_data_and_crc() -> None:
    for type in RecordType:
        for length in (*range(300), 16_383, 16_384, 16_385):
            data = bytes(length)
            for crc in (0, 1, 127, 128, 1 << 14, 1 << 21, 1 << 28, (1 << 32) - 1):
                for has_save_marks in {True, type > SNAPSHOT}:
                    encoded, after = encode([[(type, data)]], crc, synced=True, has_save_marks=has_save_marks)
                    assert encoded == frames.segment([[(type, data)]], crc=crc, has_save_marks=has_save_marks)
                    frame = parse_frame(b"12345678" + encoded, 8, 1000)
                    assert frame
                    assert frame[:5] == (type, data, 1008, 1008 + len(encoded), after)


@pytest.mark.parametrize("count", [2, 20])
def test_records_that_are_encoded_together_have_the_same_bytes_whatever_the_length_of_the_crc(count: int) -> None:
    for crc in ((1 << bits) - less for bits in (0, 7, 14, 21, 28) for less in (0, 1)):
        encoded, _ = encode([[(ENTRY, [b""] * count)] * 2] * 2, crc, synced=True)  # empty records keep the CRC
        assert encoded == frames.segment([[(ENTRY, b"")] * 2 * count] * 2, crc=crc)


def test_reading_can_resume_at_the_end_of_any_save() -> None:
    groups = random_groups(random.Random(1))
    data = frames.segment(*groups)
    saves = [save for saves in groups for save in saves]
    reader = Decoder(lambda at, length: data[at : at + length], len(data))
    for number, _ in enumerate(reader, 1):
        assert read(data, reader.end)[0] == saves[number:]


def test_a_reader_that_is_asked_again_returns_what_was_written_since() -> None:
    saves = [[(ENTRY, b"a")], [(ENTRY, b"b" * 100_000), (STATE, b"c")], [(ENTRY, b"d")]]
    data = frames.segment(saves)
    found, reader = read(b"")
    for size in range(0, len(data) + 8, 8):
        reader.read, reader.size = lambda at, length: data[at : at + length], min(size, len(data))
        found += [[(frame.type, frame.data) for frame in save] for save in reader]
    assert found == saves


def wrong_frames() -> Iterator[bytes]:
    good = frames.frame(ENTRY, b"data", 1 << 31, True, True)
    assert parse_frame(good, 0)
    yield good[:3] + b"\x01" + good[4:]  # much longer than the file
    yield good[:4] + b"\x01" + good[5:]  # longer than 4 GiB
    yield good[:7] + bytes([good[7] ^ 1]) + good[8:]  # another length of the padding
    yield good[:7] + bytes([good[7] ^ 0x80]) + good[8:]  # no padding
    yield good[:8] + b"\x10" + good[9:]  # another field instead of the type
    yield good[:9] + b"\x08" + good[10:]  # an unknown type
    yield good[:10] + b"\x18" + good[11:]  # another field instead of the CRC
    yield good[:15] + bytes([good[15] | 0x80]) + good[16:]  # a CRC that does not end
    yield frames.frame(ENTRY, b"data", 1 << 32, True, True)  # a CRC of 33 bits
    yield good[:16] + b"\x12" + good[17:]  # another field instead of the data
    yield good[:17] + b"\x05" + good[18:]  # data that is longer than the record
    yield good[:17] + b"\x03" + good[18:]  # data that is shorter than the record
    yield bytes(8) + good[8:]  # no length
    yield good[:12]  # only the start


def test_what_is_not_a_frame_is_not_read() -> None:
    for wrong in wrong_frames():
        assert parse_frame(wrong, 0) is None, wrong
        before = frames.segment([[(ENTRY, b"before")]])
        found, reader = read(before + wrong)
        assert found == [[(ENTRY, b"before")]]
        assert reader.end == reader.stop


def test_random_bytes_are_read_without_an_error_and_without_a_record() -> None:
    start = frames.segment([[(CRC, b""), (METADATA, b"node")]])
    numbers = random.Random(0)
    for _ in range(3000):
        noise = bytearray(numbers.randbytes(numbers.randint(0, 100)))
        noise[3:7] = bytes(len(noise[3:7]))  # a length below 16 MB
        noise[8:9] = b"\x08"[: len(noise[8:9])]
        assert read(start + noise)[0] == [[(CRC, b""), (METADATA, b"node")]]


def test_both_encodings_of_empty_data_and_of_a_zero_crc_are_read() -> None:
    """etcd writes fields that are zero, and the Go original leaves them out."""
    for record in b"\x08\x04", b"\x08\x04\x10\x00", b"\x08\x04\x10\x00\x1a\x00", b"\x08\x04\x1a\x00":
        padding = -len(record) % 8
        frame = bytes([len(record), 0, 0, 0, 0, 0, 0, padding and 0x80 | padding]) + record + bytes(padding)
        assert read(frame)[0] == [[(CRC, b"")]]
        assert read(frame[: 8 + len(record)] + b"\x10" * padding)[0] == [[(CRC, b"")]]  # padding means nothing


def test_segments_of_go_programs_are_read_and_written_byte_for_byte(tmp_path: Path) -> None:
    extract(DATA / "original" / "dirs.tar.xz", tmp_path)
    segments = sorted(tmp_path.glob("*/*.wal"))
    assert len(segments) > 5
    for segment in segments:
        data = segment.read_bytes()
        crc = frames.frames(data)[0].crc
        saves, reader = read(data, Position(0, crc))
        assert not reader.has_save_marks
        assert not any(data[reader.end.offset :])
        assert encode(saves, crc, synced=True, has_save_marks=False) == (data[: reader.end.offset], reader.end.crc)
