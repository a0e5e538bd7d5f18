"""``examples/modules/conversions.py``: the conversions of switching.md, stopped at every point and repeated."""

import shutil
from dataclasses import dataclass, make_dataclass
from types import SimpleNamespace

import pytest

import wal
from support.pages import EXAMPLES

pytestmark = pytest.mark.posix("opening a directory, and deleting an open file")

ENTRIES = 4
IMPORTED = 100  # is only in the snapshots


@dataclass
class Checkpoint(wal.JSONRecord, wal.Snapshot):
    """The marker of the old program."""

    index: int = 0
    total: int = 0


@dataclass
class Progress(wal.JSONRecord, wal.HardState):
    source: str = ""
    committed: int = 0


@dataclass
class Source(wal.JSONRecord, wal.HardState):
    source: str = ""


EACH_STATE = pytest.mark.parametrize("has_state", [None, Progress, Source])


def load_example(*, has_state=None):
    """Run the code of the conversions. With a hard state, adapt the registry as a user would."""
    names = {"__name__": __name__}
    exec(EXAMPLES["conversions.py"].read_text("utf-8"), names)
    state = {"state": has_state} if has_state else {}
    names["registry"] = wal.RecordRegistry(entry=names["Add"], snapshot=names["Checkpoint"], **state)
    old_registry = wal.RecordRegistry(entry=names["Add"], snapshot=Checkpoint, **state)
    return SimpleNamespace(**names, old_registry=old_registry, has_state=has_state)


def fill(example, log, *, at=3, imported=IMPORTED, in_data=False, fills_segments=False):
    """Run the old program, which takes a snapshot after the entry ``at``. Return its marker."""
    for number in range(ENTRIES + 1):
        if number:
            state = Progress("input.csv", wal.NEXT) if example.has_state is Progress else Source("input.csv")
            commit = state if example.has_state and number <= max(at, 1) else None
            log.save(commit, [example.Add(1), *[example.Add(0)] * (100 if fills_segments and number < at else 0)])
        if number == at:
            marker = Checkpoint(log.last_index, imported + number)
            data = example.codec.encode(example.State(marker.total))
            if in_data:
                log.save_snap(wal.SnapshotData(marker.index, data), marker=Checkpoint(marker.index))
            else:
                log.save_snap(marker)
    return marker


def fill_plain_log(example, path, *, purges):
    with wal.WAL.create(path, registry=example.old_registry, segment_bytes=4096) as log:
        log.release(marker := fill(example, log, fills_segments=purges))
    if purges:
        wal.purge(path, marker, registry=example.old_registry)
        with pytest.raises(wal.SnapshotNotFoundError):
            wal.open_storage(path, registry=example.old_registry)


def fill_storage(example, path, *, releases=False, **options):
    size = {} if "://" in str(path) else {"segment_bytes": 4096}
    with wal.open_storage(path, registry=example.old_registry, **size)[0] as storage:
        marker = fill(example, storage, fills_segments=releases, **options)
        if releases:
            storage.release(marker)


def totals_in_storage(example, path):
    """Return the totals that a program gets from the snapshot's data, and from its marker."""
    storage, recovered = wal.open_storage(path, registry=example.registry)
    storage.close()
    assert not example.has_state or recovered.state.source == "input.csv"
    later = sum(entry.amount for entry in recovered.entries)
    return example.codec.decode(recovered.snapshot.data).total + later, recovered.marker.total + later


def run_machine(example, path, *, takes_snapshot):
    """Return the total at opening, and add 1."""
    with example.open_machine(path) as machine:
        total = machine.state.total
        machine.update(example.Add(1))
        machine.verify()
        if takes_snapshot:
            machine.snapshot()
    return total


def check_machine(example, path, total, convert):
    """The machine has the total, and keeps it if the conversion is repeated after a run."""
    for more, takes_snapshot in enumerate([False, True]):
        assert run_machine(example, path, takes_snapshot=takes_snapshot) == total + more
        convert()
    assert run_machine(example, path, takes_snapshot=False) == total + 2


@pytest.mark.one_quick_case
@EACH_STATE
@pytest.mark.parametrize("purges", [False, True])
def test_a_stopped_conversion_to_a_storage_keeps_the_state(directory, has_state, purges):
    example, path = load_example(has_state=has_state), directory.path
    for _ in directory.stops(lambda: fill_plain_log(example, path, purges=purges), lambda: example.to_storage(path)):
        for _ in range(2):
            example.to_storage(path)
            assert totals_in_storage(example, path) == (IMPORTED + ENTRIES,) * 2


@pytest.mark.parametrize("in_data", [False, True])
def test_a_conversion_to_a_storage_keeps_what_the_storage_has_saved_since(path, in_data):
    example = load_example()
    fill_plain_log(example, path, purges=True)
    example.to_storage(path)
    with wal.open_storage(path, registry=example.registry)[0] as storage:
        [index] = storage.save(None, [example.Add(1)])
        data = wal.SnapshotData(index, example.codec.encode(example.State(500)))
        if in_data:
            storage.save_snap(data, marker=example.Checkpoint(index))
        else:
            storage.save_snap(example.Checkpoint(index, 500))
    example.to_storage(path)
    assert totals_in_storage(example, path) == (500, 500)


def test_a_conversion_to_a_storage_changes_nothing_until_the_snapshot_file_is_beside_the_segments(path, tmp_path):
    example, elsewhere = load_example(), tmp_path / "elsewhere"
    with wal.WAL.create(path, registry=example.old_registry) as log:
        fill(example, log, in_data=True)
    elsewhere.mkdir()
    [file] = path.glob("*.snap")
    moved = shutil.move(file, elsewhere)
    with pytest.raises(ValueError, match="found no state"):
        example.to_storage(path)
    assert wal.WALReader(path, registry=example.registry).last_index == ENTRIES
    shutil.move(moved, file)
    example.to_storage(path)
    assert totals_in_storage(example, path) == (IMPORTED + ENTRIES,) * 2


@pytest.mark.parametrize("purges", [False, True])
def test_a_conversion_to_a_storage_refuses_an_uncommitted_marker_until_it_is_committed(path, purges):
    example = load_example(has_state=Progress)
    fill_plain_log(example, path, purges=purges)
    marker = wal.valid_snapshots(path, registry=example.old_registry)[-1]
    with wal.WAL.open(path, marker, registry=example.old_registry) as log:
        log.save_snap(Checkpoint(last := log.last_index, 500))
    with pytest.raises(ValueError, match=f"save a hard state with committed={last}"):
        example.to_storage(path)
    with wal.WAL.open(path, marker, registry=example.old_registry) as log:
        assert log.last_index == last
        log.save_state(Progress("input.csv", last))
    example.to_storage(path)
    assert totals_in_storage(example, path) == (500, 500)


def test_a_conversion_to_a_storage_ignores_an_older_marker_that_was_saved_late(path):
    example = load_example()
    with wal.WAL.create(path, registry=example.old_registry) as log:
        fill(example, log)
        log.save_snap(Checkpoint(1, 1))
    example.to_storage(path)
    assert totals_in_storage(example, path) == (IMPORTED + ENTRIES,) * 2


def test_a_conversion_to_a_storage_replays_a_log_without_snapshots(path):
    example = load_example()
    with wal.WAL.create(path, registry=example.old_registry) as log:
        log.save(None, [example.Add(1)] * ENTRIES)
    example.to_storage(path)
    assert totals_in_storage(example, path) == (ENTRIES, ENTRIES)


@pytest.mark.one_quick_case
@EACH_STATE
@pytest.mark.parametrize("purges", [False, True])
def test_a_plain_log_reaches_a_machine_through_both_conversions(path, has_state, purges):
    def convert():
        example.to_storage(path)
        example.to_machine(path, drop_entries=True)

    example = load_example(has_state=has_state)
    fill_plain_log(example, path, purges=purges)
    convert()
    check_machine(example, path, IMPORTED + ENTRIES, convert)


def test_a_conversion_to_a_machine_changes_nothing_without_a_snapshot(path):
    example = load_example()
    fill_plain_log(example, path, purges=False)
    with pytest.raises(ValueError, match="to_storage"):
        example.to_machine(path, drop_entries=True)
    assert wal.WALReader(path, registry=example.registry).last_index == ENTRIES


def check_each_stop(place, has_state, *, drop_entries, imported=IMPORTED, **options):
    def convert():
        example.to_machine(place.path, drop_entries=drop_entries)

    example = load_example(has_state=has_state)
    for _ in place.stops(lambda: fill_storage(example, place.path, imported=imported, **options), convert):
        convert()
        check_machine(example, place.path, imported + ENTRIES, convert)


@pytest.mark.slow(in_memory=True)
@pytest.mark.parametrize("has_state", [None, Progress])
@pytest.mark.parametrize(("at", "in_data"), [(0, False), (0, True), (2, False), (2, True), (ENTRIES, False)])
def test_a_stopped_conversion_to_a_machine_keeps_data_that_is_only_in_a_snapshot(place, has_state, at, in_data):
    check_each_stop(place, has_state, drop_entries=True, at=at, in_data=in_data)


@pytest.mark.slow(everywhere=True, in_memory=True)
@EACH_STATE
def test_a_stopped_conversion_to_a_machine_keeps_the_state_of_deleted_entries(place, has_state):
    check_each_stop(place, has_state, drop_entries=False, imported=0, releases=True)


def test_a_machine_with_all_entries_refuses_imported_data_until_they_are_dropped(place):
    example = load_example()
    fill_storage(example, place.path)
    example.to_machine(place.path, drop_entries=False)
    with pytest.raises(wal.RecordTypeError, match=r"to_machine\(drop_entries=True\)"):
        example.open_machine(place.path)
    example.to_machine(place.path, drop_entries=True)
    assert run_machine(example, place.path, takes_snapshot=False) == IMPORTED + ENTRIES


def test_a_machines_state_with_a_union_reaches_a_storage(path):
    example = load_example()
    shop = make_dataclass("Shop", [("total", int), ("outbox", list[example.Add | Source])])
    example.save_whole_state.__globals__["codec"] = codec = wal.JSON(shop)
    with wal.StateMachine(path, lambda s, add: s.outbox.append(add), shop(0, []), registry=example.registry) as machine:
        machine.update(example.Add(5))
        machine.snapshot()
        state = machine.state
    with wal.open_storage(path, registry=example.registry)[0] as storage:
        example.save_whole_state(storage, state, [])
    storage, recovered = wal.open_storage(path, registry=example.registry)
    storage.close()
    assert codec.decode(recovered.snapshot.data) == shop(0, [example.Add(5, 1)])


def test_dropping_the_entries_gives_up_a_rebuild(place):
    example = load_example()
    fill_storage(example, place.path)
    example.to_machine(place.path, drop_entries=True)
    with example.open_machine(place.path) as machine, pytest.raises(wal.WALError):
        machine.verify(rebuild=True)
    with pytest.raises(wal.WALError):
        wal.StateMachine(place.path, example.apply, example.State(), registry=example.registry, version=1)
