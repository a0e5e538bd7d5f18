"""The fast paths for runs agree with the general parsers, whatever the bytes."""

import random

import pytest
from google_crc32c import extend

from support import frames
from wal import Entry
from wal._segments.format.crc_digits import encode_crc, encode_crcs
from wal._segments.format.decoder import Decoder, parse_frame
from wal._segments.format.encoder import encode
from wal._segments.format.entries import (
    batch_range,
    batch_records,
    decode_batch,
    decode_plain,
    encode_batch,
    encode_one_plain,
    encode_plain,
)
from wal._segments.format.format import flatten

pytestmark = pytest.mark.proof

LENGTHS = 0, 1, 5, 100, 126, 127, 128, 129, 300, 16_383, 16_384


@pytest.fixture
def rngs(effort):
    return map(random.Random, range(effort(quick=100, full=20_000, deep=1_000_000)))


def random_values(rng, most):
    lengths = rng.sample(LENGTHS, rng.randint(1, 3))
    return [rng.randbytes(rng.choice(lengths)) for _ in range(rng.randint(2, most))]


def damaged(rng, data, start, length):
    at = min(start + rng.randrange(length), len(data) - 1)
    byte = rng.choice([0, data[at] ^ 1 << rng.randrange(8)])
    return rng.choice([data[:at], *3 * [data[:at] + bytes([byte]) + data[at + 1 :]]])


def read_frame_by_frame(data):
    found, at, crc = [], 0, 0
    while (frame := parse_frame(data, at)) and frame.end <= len(data) and extend(crc, frame.data) == frame.crc:
        found.append(frame)
        at, crc = frame.end, frame.crc
    while found and not found[-1].mark.ends_save:
        found.pop()
    return found, (at, crc)


def test_blocks_hold_the_frames_that_the_general_parser_finds(rngs):
    for rng in rngs:
        saves = [
            [(rng.randint(1, 7), random_values(rng, rng.choice([3, 20]))) for _ in range(rng.randint(1, 2))]
            for _ in range(3)
        ]
        intact, _ = encode(saves, 0, synced=True)
        assert intact == frames.segment(list(map(flatten, saves)))
        offsets = [frame.offset for frame in read_frame_by_frame(intact)[0]]
        for data in intact, *(damaged(rng, intact, rng.choice(offsets), 24) for _ in range(5)):
            decoder = Decoder(lambda at, length, data=data: data[at : at + length], len(data))
            found = [frame for block in decoder.blocks() for frame in block.frames()]
            assert (found, decoder.stop) == read_frame_by_frame(data)


def test_every_bit_of_every_crc_is_compared():
    crcs = [0, 2**32 - 1, *(1 << bit for bit in range(32)), *random.Random(1).choices(range(2**32), k=20)]
    digits = b"".join(map(encode_crc, crcs))
    assert encode_crcs(crcs) == digits


def test_a_frame_with_a_short_crc_may_resemble_one_with_a_long_crc():
    save = [(frames.ENTRY, b"\x19%25d" % number) for number in range(200)]  # 0x1A, the tag, is also their length
    data = frames.segment([save])
    [found] = Decoder(lambda at, length: data[at : at + length], len(data))
    assert [frame[:2] for frame in found] == save


def test_a_run_of_plain_entries_means_the_same_as_each_entry(rngs):
    for rng in rngs:
        first, values = max(1, 128 ** rng.randrange(10) - rng.randrange(40)), random_values(rng, 30)
        records = [Entry(index, value).marshal() for index, value in enumerate(values, first)]
        assert encode_plain(first, values) == batch_records(encode_batch(first, values, True)) == records
        assert [encode_one_plain(*pair) for pair in enumerate(values, first)] == records
        assert decode_plain(first, records) in (None, values)
        records[1] = damaged(rng, records[1], 0, 16)
        if found := decode_plain(first, records):
            assert Entry.unmarshal(records[1]) == Entry(first + 1, found[1])


def test_a_malformed_batch_is_rejected(rngs):
    for rng in rngs:
        values = [b"never all empty", *random_values(rng, 5)]
        data = damaged(rng, encode_batch(7, values, True), 1, 40)
        try:
            first, found, _ = decode_batch(data)
        except ValueError:
            continue
        assert b"".join(found) == data[-sum(map(len, values)) :]
        assert batch_range(data) == range(first, first + len(values))
