"""A machine that takes over a storage does not silently drop what only the storage's snapshot has."""

import json
import time
from dataclasses import dataclass, field

import pytest

import wal
from support.machines import REGISTRY, Checkpoint
from support.shops import InLoop, order

APIS = pytest.mark.parametrize("new", [wal.StateMachine, InLoop], ids=["blocking", "asyncio"])


def pay(balances, payment):
    balances[payment.account] = balances.get(payment.account, 0) + payment.cents


def start(location, new=wal.StateMachine, **options):
    return new(location, pay, {}, **{"registry": REGISTRY, "state_codec": json, "version": 0} | options)


def save(location, data, index=2):
    """Save three entries, and a snapshot after some of them. Without data, its marker has the state."""
    entries = [order(1, "ada"), order(1, "bob"), order(1, "ada")]
    with wal.open_storage(location, registry=REGISTRY)[0] as storage:
        storage.save(None, entries[:index])
        if data is None:
            storage.save_snap(Checkpoint(index, "imported"))
        else:
            storage.save_snap(wal.SnapshotData(index, data), marker=Checkpoint(index))
        storage.save(None, entries[index:])


FROM_ENTRIES = {"ada": 2, "bob": 1}
IMPORTED = b'{"ada": 1, "bob": 1, "eve": 7}'


@pytest.mark.one_quick_case
@APIS
@pytest.mark.parametrize(("data", "index"), [(IMPORTED, 2), (IMPORTED, 0), (b"by hand", 2), (None, 2), (None, 0)])
def test_version_0_refuses_and_another_version_warns_until_its_first_snapshot(backend, new, data, index):
    save(backend(), data, index)
    with pytest.raises(wal.RecordTypeError, match=rf"index {index} would be ignored.*drop_entries=True.*new version="):
        start(backend(), new).close()
    for takes_snapshot in False, True:
        with pytest.warns(RuntimeWarning, match=f"index {index} is ignored") as warned:
            with start(backend(), new, version=1) as machine:
                machine.verify()
                assert machine.state == FROM_ENTRIES
                if takes_snapshot:
                    machine.snapshot()
        assert len(warned) == 1
    start(backend(), new, version=1).close()


def test_a_snapshot_of_another_version_does_not_hide_that_of_the_storage(backend):
    save(backend(), IMPORTED)
    with pytest.warns(RuntimeWarning), start(backend(), version=1) as machine:
        machine.snapshot()
    with pytest.raises(wal.RecordTypeError, match="index 2 would be ignored"):
        start(backend())


@APIS
def test_dropping_the_covered_entries_keeps_the_data(backend, new):
    save(backend(), IMPORTED)
    storage, recovered = wal.open_storage(backend(), registry=REGISTRY)
    with storage:  # as ``to_machine`` does
        state = json.loads(recovered.snapshot.data)
        for entry in recovered.entries:
            pay(state, entry)
        [index] = storage.save(None, [order(0)])
        storage.save_snap(wal.SnapshotData(index, json.dumps(state).encode()), marker=Checkpoint(index))
        storage.truncate_before(index + 1)
    with start(backend(), new) as machine:
        assert machine.state == FROM_ENTRIES | {"eve": 7}


def test_a_refused_machine_does_not_fence_the_storage():
    save(store := wal.stores.MemoryStore(), IMPORTED)
    with wal.open_storage(store, registry=REGISTRY)[0] as storage:
        with pytest.raises(wal.RecordTypeError):
            start(store)
        assert storage.save(None, [order()]) == range(4, 5)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("new", [wal.StateMachine, InLoop, wal.StateReader], ids=["blocking", "asyncio", "reader"])
@pytest.mark.parametrize(("data", "index"), [(b'{"ada": 1, "bob": 1}', 2), (b'{"bob":1,"ada":1}', 2), (b"{ }", 0)])
def test_a_snapshot_that_agrees_with_the_entries_causes_no_warning(backend, new, data, index):
    save(backend(), data, index)
    with start(backend(), new) as opened:
        assert (opened.peek(dict) if new is wal.StateReader else opened.state) == FROM_ENTRIES


@dataclass
class Till:
    cents: int = 0
    imported: int = field(default=0, compare=False)

    def apply(self, payment):
        self.cents += payment.cents


def test_a_field_that_equality_ignores_counts(backend):
    save(backend(), wal.JSON(Till).encode(Till(2, imported=7)))
    with pytest.raises(wal.RecordTypeError, match="would be ignored"):
        wal.StateMachine(backend(), Till.apply, Till(), registry=REGISTRY, state_codec=wal.JSON(Till))


@pytest.mark.parametrize(("data", "index"), [(IMPORTED, 2), (IMPORTED, 0), (None, 0)])
def test_a_reader_warns_of_data_that_it_is_known_to_lack(backend, data, index):
    save(backend(), data, index)
    with pytest.warns(RuntimeWarning, match=f"index {index} is ignored"), start(backend(), wal.StateReader) as reader:
        assert reader.peek(dict) == FROM_ENTRIES


@pytest.mark.parametrize("data", [b"by hand", None])
def test_a_reader_may_follow_a_storage_whose_snapshots_it_cannot_read(backend, data):
    save(backend(), data)
    with start(backend(), wal.StateReader) as reader:
        assert reader.peek(dict) == FROM_ENTRIES


@APIS
@pytest.mark.parametrize("has_data", [False, True])
def test_the_marker_of_a_plain_log_is_refused_only_if_it_has_data(memory, new, has_data):
    with wal.WAL.create(memory, registry=REGISTRY) as log:
        log.save(None, [order()])
        log.save_snap(Checkpoint(1, "imported") if has_data else Checkpoint(1))
    if has_data:
        with pytest.raises(wal.RecordTypeError, match="would be ignored"):
            start(memory, new).close()
    else:
        with start(memory, new) as machine:
            assert machine.state == {"ada": 1}


@dataclass
class Cursor(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    imported_until: int = field(default_factory=time.time_ns)


@APIS
def test_a_marker_without_its_file_is_refused_even_if_its_only_field_has_a_varying_default(tmp_path, new):
    registry = wal.RecordRegistry(entry=REGISTRY.entry, snapshot=Cursor)
    with wal.open_storage(tmp_path, registry=registry)[0] as storage:
        storage.save(None, [order()])
        storage.save_snap(Cursor(1, imported_until=1_700_000_000 * 10**9))
    [file] = tmp_path.glob("*.snap")
    file.unlink()
    with pytest.raises(wal.RecordTypeError, match=r"index 1 would be ignored.*new version="):
        start(tmp_path, new, registry=registry).close()
    with pytest.warns(RuntimeWarning, match="is ignored"), start(tmp_path, new, registry=registry, version=1) as opened:
        assert opened.state == {"ada": 1}


def test_a_storages_snapshot_is_compared_with_the_machines_earlier_one_and_the_entries(backend):
    with start(backend()) as machine:
        machine.update(order())
        machine.snapshot()
    with wal.open_storage(backend(), registry=REGISTRY)[0] as storage:
        storage.save(None, [order()])
        storage.save_snap(wal.SnapshotData(2, b'{"ada": 2, "eve": 7}'), marker=Checkpoint(2))
    with pytest.raises(wal.RecordTypeError, match="index 2 would be ignored"):
        start(backend())
