"""The values of one group commit, in one entry."""

from __future__ import annotations

import struct
import time
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

import wal
from wal._segments.format.value_batch import MAX_BATCH_BYTES, pack, split, unpack


def test_batches_have_the_documented_format(path: Path) -> None:
    before = time.time_ns()
    with wal.open(path) as log:
        log.extend([b"one", b"two"])
        log.extend([b"three", b""])
    same, mixed = wal.WALReader(path).entries(1, 3)
    assert (same.index, same.type, mixed.index) == (1, 66, 2)
    assert same.data[:8] + same.data[16:] == struct.pack("<QII", 1, 2, 3) + b"onetwo"
    assert mixed.data[:8] + mixed.data[16:] == struct.pack("<QIIII", 3, 2, 0xFFFFFFFF, 5, 0) + b"three"
    times = [int.from_bytes(entry.data[8:16], "little") for entry in (same, mixed)]
    assert before <= times[0] <= times[1] <= time.time_ns()


@pytest.mark.slow
@given(
    values=st.lists(st.binary(max_size=9), min_size=1) | st.integers(1, 2500).map(lambda count: [b"abc"] * count),
    entry=st.integers(1, 2**63),
    first=st.integers(1, 2**63),
)
def test_values_come_back(values: list[bytes], entry: int, first: int) -> None:
    assert unpack(pack(entry, first, 7, values)) == (entry, first, 7, values)


def test_long_saves_are_divided() -> None:
    values = [bytes(size) for size in (MAX_BATCH_BYTES, 1, MAX_BATCH_BYTES // 2, MAX_BATCH_BYTES // 2, 3, 0)]
    parts = [*split(values, sum(map(len, values)))]
    assert [value for part in parts for value in part] == values
    assert len(parts) == 3
    assert all(sum(map(len, part)) <= MAX_BATCH_BYTES for part in parts)


def test_an_entry_that_only_starts_like_a_batch_has_no_values() -> None:
    def values_of(data: bytes) -> list[tuple[int, bytes]]:
        return wal.RawRecord(wal.RecordType.ENTRY, data, Path("segment"), 0, len(data)).values

    whole = pack(1, 5, 0, [b"a", b"bc"])
    assert values_of(whole) == [(5, b"a"), (6, b"bc")]
    assert [length for length in range(len(whole)) if values_of(whole[:length])] == []
