"""Snapshots at index 0, repeated and copied markers, large heads, and a replica, as 0.9 wrote them, open whole."""

import shutil
from dataclasses import dataclass, field
from pathlib import Path
from uuid import UUID, uuid4

import pytest

import wal
from compat.released import working_in, written_since
from compat.test_data_0_2 import REGISTRY, Delete, Put, Vote, check_storage, entries, fill, url


@pytest.fixture(autouse=True, scope="module", params=written_since("0.9"))
def release(request):
    """The samples are unpacked once. Tests that share one change only copies."""
    with working_in(f"{request.param}/logs.tar.xz", "format10"):
        yield request.param


@dataclass
class Tally(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    dollars: int = 0


def open_with(marker, location, state=Vote, **options):
    registry = wal.RecordRegistry(entry=Put | Delete, state=state, snapshot=marker)
    return wal.open_storage(location, registry=registry, **options)


def check_records(location, marker, state, later_entries):
    """The storage has these records, and can go on to a later snapshot."""
    storage, found = open_with(type(marker), location)
    with storage:
        assert (found.marker, found.state, found.entries) == (marker, state, later_entries)
        first = storage.last_index + 1
        fill(storage, first, first + 9)
        later = type(marker)(first + 4, 1)
        storage.save_snap(later)
        storage.release(later)
    storage, found = open_with(type(marker), location)
    with storage:
        assert (found.marker, found.entries) == (later, entries(first + 5, first + 9))


# A snapshot at index 0 in a directory has three steps: its marker, its file, and its hard state.


def test_a_snapshot_at_index_0_is_recovered():
    check_records("first", Tally(0, 5), Vote(0, 2), [])


def test_a_marker_at_index_0_without_its_file_gives_way_to_another():
    assert b'"dollars":5' in min(Path("marker-only").glob("*.wal")).read_bytes()
    storage, found = open_with(Tally, "marker-only")
    with storage:
        assert (found.snapshot, found.marker, found.state) == (None, None, Vote())
        storage.save_snap(Tally(0, 6), Vote(0, 2))
    check_records("marker-only", Tally(0, 6), Vote(0, 2), [])


def test_a_snapshot_at_index_0_without_its_hard_state_is_recovered():
    check_records(shutil.copytree("no-state", "continued"), Tally(0, 5), Vote(), [])


def test_repeating_a_snapshot_at_index_0_saves_the_missing_hard_state():
    with open_with(Tally, shutil.copytree("no-state", "repeated"))[0] as storage:
        storage.save_snap(Tally(0, 5), Vote(0, 2))
    check_records("repeated", Tally(0, 5), Vote(0, 2), [])


@wal.stored_as("Tally")
@dataclass
class Stamped(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    dollars: int = 0
    id: UUID = field(default_factory=uuid4)


@pytest.mark.filterwarnings("ignore:.*lacks Stamped.id")
@pytest.mark.parametrize("kind", ["local", "remote"])
def test_the_second_of_two_markers_at_one_index_counts(release, kind):
    if not release.startswith(("0.", "1.")):
        pytest.skip("that release refuses a second marker")
    location = url("remote-twice") if kind == "remote" else "local-twice"
    check_records(location, Stamped(10, 5, UUID(int=7)), Vote(20, 2), entries(11, 20))


@wal.stored_as("Tally.2", upgrades={"Tally": lambda old: {"index": old["index"], "cents": old["dollars"] * 100}})
@dataclass
class Cents(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    cents: int = 0


def test_a_marker_that_a_truncation_has_copied_is_upgraded():
    check_records("copied", Cents(10, 500), Vote(30, 2), entries(21, 30))


@dataclass
class Members(wal.JSONRecord, wal.HardState):
    committed: int = 0
    names: str = ""


def test_a_log_whose_heads_exceed_the_segment_size_continues():
    for last in 200, 210:
        storage, found = open_with(Tally, "large", Members, segment_bytes=4096)
        with storage:
            assert (found.state, found.entries) == (Members(0, "node " * 2000), entries(1, last))
            assert storage.entries(90, 150) == entries(90, 149)
            storage.save(None, entries(last + 1, last + 10))
    wal.verify("large")


def test_a_replica_continues_after_it_has_dropped_a_snapshot_without_a_base():
    wal.restore(url("replica"), "restored")
    assert wal.Snapshotter("restored").indexes() == [20]
    check_storage("restored", 20, 30)
    with (
        wal.open_storage("local-replicated", registry=REGISTRY)[0] as storage,
        wal.Replicator("local-replicated", url("replica")),
    ):
        fill(storage, 31, 40)
    wal.restore(url("replica"), "later")
    check_storage("later", 20, 40)
