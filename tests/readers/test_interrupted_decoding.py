"""What a signal handler raises inside a record's decoder reaches the caller of every reader."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import count

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.interrupts import time_out_in_handler

pytestmark = BOTH_FORMATS


@dataclass
class Note(wal.JSONRecord, wal.LogEntry):
    index: int = wal.NEXT

    def __post_init__(self):
        self.on_decoding()

    def on_decoding(self):
        pass


REGISTRY = wal.RecordRegistry(entry=Note)


def follow(reader, **options):
    with reader.follow(timeout_s=0, **options) as follower:
        return list(follower)


def poll(reader):
    with reader.follow(timeout_s=0) as follower:
        return follower.poll()


READS = {
    "follow": follow,
    "follow from an index": lambda reader: follow(reader, index=3),
    "poll": poll,
    "iterate": list,
    "entries": lambda reader: reader.entries(1, 5),
    "read_wal": lambda reader: wal.read_wal(reader.path, registry=REGISTRY).wal.close(),
}


@pytest.fixture
def reader(memory):
    with wal.WAL.create(memory, registry=REGISTRY) as log:
        for _ in range(2):
            log.save(None, [Note(), Note()])
    return wal.WALReader(memory, registry=REGISTRY)


def time_out_at(monkeypatch, number):
    """Let a handler raise while the note with this number is decoded. Return a counter of the notes."""
    notes = count(1)
    monkeypatch.setattr(Note, "on_decoding", lambda _: next(notes) == number and time_out_in_handler())
    return notes


@pytest.mark.parametrize("read", READS.values(), ids=list(READS))
def test_no_reader_swallows_a_timeout_or_blames_the_record(reader, monkeypatch, read):
    notes = time_out_at(monkeypatch, 0)
    read(reader)
    decoded = next(notes) - 1
    assert decoded >= 2
    for number in range(1, decoded + 1):
        time_out_at(monkeypatch, number)
        with pytest.raises(TimeoutError):
            read(wal.WALReader(reader.path, registry=REGISTRY))


def test_an_interrupted_follower_does_not_skip_what_it_had_read(reader, monkeypatch):
    with reader.follow(timeout_s=0) as follower:
        time_out_at(monkeypatch, 3)
        with pytest.raises(TimeoutError):
            follower.poll()
        with pytest.raises(InterruptedError, match="start again after the last record"):
            follower.poll()
