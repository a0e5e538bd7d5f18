"""A large save is written in pieces: with little memory, and still atomically."""

import random
import subprocess
import sys
import tracemalloc

import pytest

import wal
from support.formats import BOTH_FORMATS, write_in_pieces_above
from support.logs import segments
from support.unsynced import UNSYNCED
from wal import CommitState, Entry
from wal.testing import SimulatedDisk

pytestmark = BOTH_FORMATS


@pytest.mark.slow(everywhere=True)
def test_a_large_save_is_copied_only_once(path):
    entries = [Entry(index, b"%10000d" % index) for index in range(1, 2001)]
    with wal.WAL.create(path, fs=UNSYNCED) as log:
        tracemalloc.start()
        try:
            log.save(CommitState(7), entries)
            peak = tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
        assert peak < 1.3 * 20_000_000
        assert log.entries(1, 2001) == entries


@pytest.mark.parametrize("state", [None, CommitState(1)])
@pytest.mark.parametrize("sizes", [[5000], [100] * 100, [0, 5000, 1, 1, 5000], [900, 900, 0]])
def test_pieces_add_up_to_the_same_bytes(tmp_path, monkeypatch, state, sizes):
    def written(name):
        with wal.WAL.create(tmp_path / name, fs=UNSYNCED) as log:
            log.save(state, [Entry(index, b"x" * size) for index, size in enumerate(sizes, 1)])
        return segments(log.path)[0].read_bytes().rstrip(b"\0")

    monkeypatch.setattr("wal._segments.format.entries.BATCH_BYTES", 1000)
    whole = written("whole")
    write_in_pieces_above(1000, monkeypatch)
    assert written("pieces") == whole


@pytest.mark.slow
def test_a_crash_between_pieces_leaves_all_of_a_save_or_nothing(monkeypatch, caplog):
    caplog.set_level("CRITICAL", "wal")
    write_in_pieces_above(1000, monkeypatch)
    disk, rng, crashes = SimulatedDisk(), random.Random(1), []
    path, entries = disk.top / "log", [Entry(index, b"x" * 700) for index in range(1, 6)]
    with wal.WAL.create(path, fs=disk) as log:
        log.save(CommitState(1), entries[:1])
    with wal.WAL.open(path, fs=disk) as log:  # the first piece meets the footer
        disk.before_change = lambda _: crashes.extend(disk.crashes(rng))
        log.save(CommitState(5), entries[1:])

    outcomes = set()
    for crash in crashes:
        log, _, state, found = wal.read_wal(path, fs=SimulatedDisk(crash.files))
        log.close()
        assert found == entries[: state.committed]
        outcomes.add(state.committed)
    assert outcomes == {1, 5}


OVERSIZED = """
import itertools, resource, sys
from dataclasses import dataclass
import wal

@dataclass
class Blob(wal.JSONRecord, wal.LogEntry):
    index: int
    text: str

TEXT = "x" * 8_000_000
resource.setrlimit(resource.RLIMIT_AS, (1_200_000_000, 1_200_000_000))
with wal.WAL.create(sys.argv[1], registry=wal.RecordRegistry(entry=Blob)) as log:
    for number in lambda index: index, lambda index: wal.NEXT:
        fresh = (Blob(number(index), TEXT + "y") for index in itertools.count(1))
        small_at_first = [Blob(number(index), TEXT if index > 300 else "") for index in range(1, 1000)]
        for entries in fresh, small_at_first, [Blob(number(1), "")] * 10_000_001:
            try:
                log.save(None, entries)
            except wal.EntryTooLargeError:
                print("refused")
    print(log.save(None, [Blob(wal.NEXT, TEXT)]))
"""


@pytest.mark.skipif(sys.platform != "linux", reason="limits the address space")
@pytest.mark.slow
def test_a_save_past_the_limits_is_refused_before_it_fills_the_memory(path):
    done = subprocess.run([sys.executable, "-c", OVERSIZED, path], capture_output=True, text=True)
    assert (done.stdout, done.returncode) == ("refused\n" * 6 + "range(1, 2)\n", 0), done.stderr


def test_an_iterator_whose_place_is_taken_meanwhile_is_numbered_again(path):
    def entries():
        yield wal.Entry(wal.NEXT, b"first")
        log.save(None, [wal.Entry(wal.NEXT, b"between")])
        yield wal.Entry(wal.NEXT, b"second")

    with wal.WAL.create(path) as log:
        assert log.save(wal.CommitState(wal.NEXT), entries()) == range(2, 4)
        assert ([entry.data for entry in log.entries()], log.state.committed) == ([b"between", b"first", b"second"], 3)


def test_a_group_that_is_larger_than_a_piece_keeps_all_its_saves(path, monkeypatch):
    write_in_pieces_above(1000, monkeypatch)
    with wal.WAL.create(path) as log:
        for index in 1, 2:
            log.submit(None, [Entry(index, bytes(900))])
    assert wal.WALReader(path).last_index == 2
