"""The conversions that switching.md prints, stopped at every point and repeated."""

import re
import shutil
from dataclasses import dataclass, make_dataclass
from types import SimpleNamespace

import pytest

import wal
from support.pages import ROOT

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


def read_page(*, has_state=None):
    """Run the code of the conversions. With a hard state, adapt the registry as a user would."""
    text = (ROOT / "docs/switching.md").read_text("utf-8").partition("## Converting a snapshot")[2]
    names = {"__name__": __name__, "wal": wal}
    exec("".join(re.findall(r"```python\n(.*?)```", text, re.DOTALL)), names)
    state = {"state": has_state} if has_state else {}
    names["registry"] = wal.RecordRegistry(entry=names["Add"], snapshot=names["Checkpoint"], **state)
    old_registry = wal.RecordRegistry(entry=names["Add"], snapshot=Checkpoint, **state)
    return SimpleNamespace(**names, old_registry=old_registry, has_state=has_state)


def fill(page, log, *, at=3, imported=IMPORTED, in_data=False, fills_segments=False):
    """Run the old program, which takes a snapshot after the entry ``at``. Return its marker."""
    for number in range(ENTRIES + 1):
        if number:
            state = Progress("input.csv", wal.NEXT) if page.has_state is Progress else Source("input.csv")
            commit = state if page.has_state and number <= max(at, 1) else None
            log.save(commit, [page.Add(1), *[page.Add(0)] * (100 if fills_segments and number < at else 0)])
        if number == at:
            marker = Checkpoint(log.last_index, imported + number)
            data = page.codec.encode(page.State(marker.total))
            if in_data:
                log.save_snap(wal.SnapshotData(marker.index, data), marker=Checkpoint(marker.index))
            else:
                log.save_snap(marker)
    return marker


def fill_plain_log(page, path, *, purges):
    with wal.WAL.create(path, registry=page.old_registry, segment_bytes=4096) as log:
        log.release(marker := fill(page, log, fills_segments=purges))
    if purges:
        wal.purge(path, marker, registry=page.old_registry)
        with pytest.raises(wal.SnapshotNotFoundError):
            wal.open_storage(path, registry=page.old_registry)


def fill_storage(page, path, *, releases=False, **options):
    size = {} if "://" in str(path) else {"segment_bytes": 4096}
    with wal.open_storage(path, registry=page.old_registry, **size)[0] as storage:
        marker = fill(page, storage, fills_segments=releases, **options)
        if releases:
            storage.release(marker)


def totals_in_storage(page, path):
    """Return the totals that a program gets from the snapshot's data, and from its marker."""
    storage, recovered = wal.open_storage(path, registry=page.registry)
    storage.close()
    assert not page.has_state or recovered.state.source == "input.csv"
    later = sum(entry.amount for entry in recovered.entries)
    return page.codec.decode(recovered.snapshot.data).total + later, recovered.marker.total + later


def run_machine(page, path, *, takes_snapshot):
    """Return the total at opening, and add 1."""
    with page.open_machine(path) as machine:
        total = machine.state.total
        machine.update(page.Add(1))
        machine.verify()
        if takes_snapshot:
            machine.snapshot()
    return total


def check_machine(page, path, total, convert):
    """The machine has the total, and keeps it if the conversion is repeated after a run."""
    for more, takes_snapshot in enumerate([False, True]):
        assert run_machine(page, path, takes_snapshot=takes_snapshot) == total + more
        convert()
    assert run_machine(page, path, takes_snapshot=False) == total + 2


@pytest.mark.one_quick_case
@EACH_STATE
@pytest.mark.parametrize("purges", [False, True])
def test_a_stopped_conversion_to_a_storage_keeps_the_state(directory, has_state, purges):
    page, path = read_page(has_state=has_state), directory.path
    for _ in directory.stops(lambda: fill_plain_log(page, path, purges=purges), lambda: page.to_storage(path)):
        for _ in range(2):
            page.to_storage(path)
            assert totals_in_storage(page, path) == (IMPORTED + ENTRIES,) * 2


@pytest.mark.parametrize("in_data", [False, True])
def test_a_conversion_to_a_storage_keeps_what_the_storage_has_saved_since(path, in_data):
    page = read_page()
    fill_plain_log(page, path, purges=True)
    page.to_storage(path)
    with wal.open_storage(path, registry=page.registry)[0] as storage:
        [index] = storage.save(None, [page.Add(1)])
        data = wal.SnapshotData(index, page.codec.encode(page.State(500)))
        if in_data:
            storage.save_snap(data, marker=page.Checkpoint(index))
        else:
            storage.save_snap(page.Checkpoint(index, 500))
    page.to_storage(path)
    assert totals_in_storage(page, path) == (500, 500)


def test_a_conversion_to_a_storage_changes_nothing_until_the_snapshot_file_is_beside_the_segments(path, tmp_path):
    page, elsewhere = read_page(), tmp_path / "elsewhere"
    with wal.WAL.create(path, registry=page.old_registry) as log:
        fill(page, log, in_data=True)
    elsewhere.mkdir()
    [file] = path.glob("*.snap")
    moved = shutil.move(file, elsewhere)
    with pytest.raises(ValueError, match="found no state"):
        page.to_storage(path)
    assert wal.WALReader(path, registry=page.registry).last_index == ENTRIES
    shutil.move(moved, file)
    page.to_storage(path)
    assert totals_in_storage(page, path) == (IMPORTED + ENTRIES,) * 2


@pytest.mark.parametrize("purges", [False, True])
def test_a_conversion_to_a_storage_refuses_an_uncommitted_marker_until_it_is_committed(path, purges):
    page = read_page(has_state=Progress)
    fill_plain_log(page, path, purges=purges)
    marker = wal.valid_snapshots(path, registry=page.old_registry)[-1]
    with wal.WAL.open(path, marker, registry=page.old_registry) as log:
        log.save_snap(Checkpoint(last := log.last_index, 500))
    with pytest.raises(ValueError, match=f"save a hard state with committed={last}"):
        page.to_storage(path)
    with wal.WAL.open(path, marker, registry=page.old_registry) as log:
        assert log.last_index == last
        log.save_state(Progress("input.csv", last))
    page.to_storage(path)
    assert totals_in_storage(page, path) == (500, 500)


def test_a_conversion_to_a_storage_ignores_an_older_marker_that_was_saved_late(path):
    page = read_page()
    with wal.WAL.create(path, registry=page.old_registry) as log:
        fill(page, log)
        log.save_snap(Checkpoint(1, 1))
    page.to_storage(path)
    assert totals_in_storage(page, path) == (IMPORTED + ENTRIES,) * 2


def test_a_conversion_to_a_storage_replays_a_log_without_snapshots(path):
    page = read_page()
    with wal.WAL.create(path, registry=page.old_registry) as log:
        log.save(None, [page.Add(1)] * ENTRIES)
    page.to_storage(path)
    assert totals_in_storage(page, path) == (ENTRIES, ENTRIES)


@pytest.mark.one_quick_case
@EACH_STATE
@pytest.mark.parametrize("purges", [False, True])
def test_a_plain_log_reaches_a_machine_through_both_conversions(path, has_state, purges):
    def convert():
        page.to_storage(path)
        page.to_machine(path, drop_entries=True)

    page = read_page(has_state=has_state)
    fill_plain_log(page, path, purges=purges)
    convert()
    check_machine(page, path, IMPORTED + ENTRIES, convert)


def test_a_conversion_to_a_machine_changes_nothing_without_a_snapshot(path):
    page = read_page()
    fill_plain_log(page, path, purges=False)
    with pytest.raises(ValueError, match="to_storage"):
        page.to_machine(path, drop_entries=True)
    assert wal.WALReader(path, registry=page.registry).last_index == ENTRIES


def check_each_stop(place, has_state, *, drop_entries, imported=IMPORTED, **options):
    def convert():
        page.to_machine(place.path, drop_entries=drop_entries)

    page = read_page(has_state=has_state)
    for _ in place.stops(lambda: fill_storage(page, place.path, imported=imported, **options), convert):
        convert()
        check_machine(page, place.path, imported + ENTRIES, convert)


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
    page = read_page()
    fill_storage(page, place.path)
    page.to_machine(place.path, drop_entries=False)
    with pytest.raises(wal.RecordTypeError, match=r"to_machine\(drop_entries=True\)"):
        page.open_machine(place.path)
    page.to_machine(place.path, drop_entries=True)
    assert run_machine(page, place.path, takes_snapshot=False) == IMPORTED + ENTRIES


def test_a_machines_state_with_a_union_reaches_a_storage(path):
    page = read_page()
    shop = make_dataclass("Shop", [("total", int), ("outbox", list[page.Add | Source])])
    page.save_whole_state.__globals__["codec"] = codec = wal.JSON(shop)
    with wal.StateMachine(path, lambda s, add: s.outbox.append(add), shop(0, []), registry=page.registry) as machine:
        machine.update(page.Add(5))
        machine.snapshot()
        state = machine.state
    with wal.open_storage(path, registry=page.registry)[0] as storage:
        page.save_whole_state(storage, state, [])
    storage, recovered = wal.open_storage(path, registry=page.registry)
    storage.close()
    assert codec.decode(recovered.snapshot.data) == shop(0, [page.Add(5, 1)])


def test_dropping_the_entries_gives_up_a_rebuild(place):
    page = read_page()
    fill_storage(page, place.path)
    page.to_machine(place.path, drop_entries=True)
    with page.open_machine(place.path) as machine, pytest.raises(wal.WALError):
        machine.verify(rebuild=True)
    with pytest.raises(wal.WALError):
        wal.StateMachine(place.path, page.apply, page.State(), registry=page.registry, version=1)
