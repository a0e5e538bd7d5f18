"""``StateReader`` beside an owner in the same process: what it sees, what it reads again, and what it refuses."""

import logging
import shutil
from copy import deepcopy

import pytest

import wal
from support.damage import overwrite
from support.logs import Disk, open_descriptors, segments, tree
from support.machines import REGISTRY, Checkpoint, Payment, Progress, replacing_any_entry
from support.shops import Shop, Shops, Unnumbered, careful, order, place, shop_after
from wal._disk.files import OPERATING_SYSTEM
from wal.stores import MemoryStore

KINDS = ["records", "values"]


@pytest.fixture(params=[(kind, where) for kind in KINDS for where in ("directory", "store")], ids="-".join)
def shops(request, memory, small_segments):
    return Shops("blocking", *request.param, memory / "log")


@pytest.fixture(params=KINDS)
def local_shops(request, memory, small_segments):
    return Shops("blocking", request.param, "directory", memory / "log")


def note(amounts, event):
    amounts.append(event.cents)


def save(shops, *amounts, **options):
    with shops(note, [], **options) as machine:
        for cents in amounts:
            machine.update(order(cents))


class Noting:
    """An ``apply`` that remembers its calls, and can fail after it has changed the state."""

    def __init__(self):
        self.applied, self.failures = [], {}

    def __call__(self, amounts, event):
        self.applied.append(event.cents)
        amounts.append(event.cents)
        if event.cents in self.failures:
            raise self.failures.pop(event.cents)


def back_up(shops):
    """Return a function that puts the log back to what it is now."""
    if shops.is_local:
        backup = shutil.copytree(shops.location, shops.location.with_name("backup"))

        def restore():
            shutil.rmtree(shops.location)
            shutil.copytree(backup, shops.location)

        return restore

    store = shops.location
    objects = {name: [*series.objects(1)] for name, series in store._series.items()}

    def restore():
        for name, series in store._series.items():
            series.delete([*series.numbers()])
            for number, data in objects.get(name, ()):
                series.create(number, data)

    return restore


# ------------------------------------------------------------------------------------------------------ reading


def test_a_reader_sees_each_acknowledged_transaction_and_leaves_the_owner_in_place(shops):
    with shops() as shop, shops.reader() as reader:
        assert (reader.peek(deepcopy), reader.applied_index, reader.path) == (Shop(), 0, shop.path)
        shop.transact(place, 1, 1)
        assert reader.applied_index == 0
        assert reader.peek(lambda state, name, *, times: state.balances[name] * times, "ada", times=3) == 6
        assert shop.update(order()) == 3
        assert reader.peek(lambda state: (state.orders, reader.applied_index)) == (3, 3)
    with pytest.raises(wal.WALClosedError):
        reader.peek(deepcopy)
    reader.close()


def test_neither_snapshots_nor_restarts_nor_errors_of_the_function_cause_a_reload(shops):
    save(shops, *range(13), snapshot_every=5)
    with shops.reader(noting := Noting(), []) as reader:
        assert noting.applied == [10, 11, 12]
        for stop in 14, 15, 27, 27:
            save(shops, *range(reader.applied_index, stop), snapshot_every=5)
            with pytest.raises(IndexError):
                reader.peek(list.__getitem__, stop)
            assert reader.peek(list) == [*range(stop)] and noting.applied == [*range(10, stop)]


def test_a_reader_whose_events_were_removed_starts_again_from_a_snapshot(shops):
    with shops(note, [], keep_events=False) as machine, shops.reader(noting := Noting(), []) as reader:
        for cents in range(8):
            machine.update(order(cents, "a" * 5000))
            machine.snapshot()
        assert reader.peek(list) == [*range(8)] and not noting.applied


def test_reading_changes_no_file_and_keeps_none_open(local_shops):
    save(local_shops, 1, 2, 3, snapshot_every=2)
    descriptors, disk = open_descriptors(), Disk()
    with local_shops.reader(note, [], fs=disk) as reader:
        save(local_shops, 4)
        files = tree(local_shops.location)
        assert reader.peek(list) == [1, 2, 3, 4]
        assert (tree(local_shops.location), open_descriptors()) == (files, descriptors)
    assert not disk.of("pwrite", "lock_directory", "unlink", "rename", "truncate", "mkdir")
    assert all(path.endswith("tail") for _, path in disk.of("lock"))  # Windows can only test for a writer by trying


@pytest.mark.parametrize("failure", [ValueError, FileNotFoundError, KeyboardInterrupt])
def test_what_a_failed_apply_has_changed_is_never_shown(shops, failure):
    with shops(note, []) as machine, shops.reader(noting := Noting(), []) as reader:
        machine.transact(place, 1, 2, 3)
        noting.failures[2] = failure()
        if failure is not FileNotFoundError:  # that could come from a removed segment, so the reader tries again
            with pytest.raises(failure):
                reader.peek(list)
        assert reader.peek(list) == [1, 2, 3]


# ---------------------------------------------------------------------------------- logs that do not only grow


@pytest.mark.one_quick_case
@pytest.mark.parametrize("regrown", [[], [7], [7, 3], [7, 3, 4]], ids=len)
def test_a_restore_is_noticed_however_far_the_log_has_grown_back(shops, regrown):
    save(shops, 1)
    restore = back_up(shops)
    save(shops, 2, 3)
    with shops.reader(note, []) as reader:
        assert reader.peek(list) == reader.peek(list) == [1, 2, 3]
        restore()
        if regrown:
            save(shops, *regrown)
        assert (reader.peek(list), reader.applied_index) == ([1, *regrown], 1 + len(regrown))


def test_a_deleted_log_is_an_error_until_there_is_a_new_one(local_shops):
    save(local_shops, 1, 2)
    with local_shops.reader(note, []) as reader:
        shutil.rmtree(local_shops.location)
        with pytest.raises(wal.WALNotFoundError):
            reader.peek(list)
        save(local_shops, 3, 2)
        assert reader.peek(list) == [3, 2]


@pytest.mark.parametrize("where", ["directory", "store"])
def test_entries_that_a_storage_has_dropped_or_replaced_leave_the_state(where, memory):
    location = memory if where == "directory" else MemoryStore()
    storage, _ = wal.open_storage(location, registry=REGISTRY, replace=True)
    with storage, wal.StateReader(location, note, [], registry=REGISTRY, version=0) as reader:
        storage.save(None, [order(1), order(2), order(3)])
        assert reader.peek(list) == [1, 2, 3]
        storage.truncate_after(2)
        assert reader.peek(list) == [1, 2]
        storage.save(None, [Payment(2, "ada", 5), Payment(3, "ada", 6)])
        assert reader.peek(list) == [1, 5, 6]
        storage.truncate_after(0)
        assert (reader.peek(list), reader.applied_index) == ([], 0)


def test_a_snapshot_whose_entries_were_replaced_is_not_used(memory):
    with wal.StateMachine(memory, note, [], registry=REGISTRY) as machine:
        machine.transact(place, 1, 2)
        machine.snapshot()
    log, *_ = wal.read_wal(memory, registry=REGISTRY)
    with log, replacing_any_entry():
        log.save(None, [Payment(2, "ada", 5), Payment(3, "ada", 6)])
    with wal.StateReader(memory, note, [], registry=REGISTRY, version=0) as reader:
        assert reader.peek(list) == [1, 5, 6]


def test_a_damaged_snapshot_is_passed_over(local_shops):
    save(local_shops, *range(5), snapshot_every=2)
    max(local_shops.location.glob("*.snap")).write_bytes(b"damaged")
    with local_shops.reader(noting := Noting(), []) as reader:
        assert (reader.peek(list), noting.applied) == ([*range(5)], [2, 3, 4])


@pytest.mark.parametrize("damaged_first", [True, False])
def test_a_damaged_event_that_a_snapshot_covers_is_not_needed(shops, damaged_first):
    with shops(note, []) as machine:
        for account in "ada", "damaged", "ada":
            machine.update(order(1, account))
        if damaged_first:
            shops.flip(b"damaged")
        machine.snapshot()
    if not damaged_first:
        shops.flip(b"damaged")
    with shops.reader(note, []) as reader:
        assert reader.peek(list) == shops.stored(note, []) == [1, 1, 1]


def test_the_last_event_may_be_large(local_shops):
    with local_shops(note, []) as machine:
        machine.transact(lambda tx: [tx.update(order(cents, "a" * 100_000)) for cents in (1, 2)])
        with local_shops.reader(note, []) as reader:
            assert reader.peek(list) == [1, 2]


def test_a_damaged_new_event_is_an_error_until_it_is_restored(shops):
    with shops(note, []) as machine, shops.reader(note, []) as reader:
        machine.update(order(1, "damaged"))
        machine.update(order(2))
        shops.flip(b"damaged")
        with pytest.raises(wal.CorruptionError):
            reader.peek(list)
        shops.flip(b"damaged")
        assert reader.peek(list) == [1, 2]


def test_an_acknowledged_save_that_reads_as_zeros_is_no_end_of_the_log(local_shops):
    with local_shops(note, [], fs=OPERATING_SYSTEM) as machine, local_shops.reader(note, []) as reader:
        machine.update(order(1))
        assert reader.peek(list) == reader.peek(list) == [1]
        end = reader._feed._reader.segment.end.offset
        machine.update(order(2))
        overwrite(segments(local_shops.location)[-1], end, bytes(200))
        with pytest.raises(wal.CorruptionError):
            reader.peek(list)


# ----------------------------------------------------------------------------------------------------- versions


def test_a_newer_snapshot_of_another_version_is_passed_over_with_a_warning(shops, caplog):
    save(shops, 1, 2, snapshot_every=2, version=1)
    save(shops, 3, snapshot_every=1, version=2)
    with caplog.at_level(logging.WARNING, "wal"), shops.reader(noting := Noting(), [], version=1) as reader:
        assert (reader.peek(list), noting.applied) == ([1, 2, 3], [3])
    assert [record.wal_event for record in caplog.records] == ["other_version"]


def test_a_reader_that_is_deployed_first_upgrades_the_owners_snapshot(shops, caplog):
    with shops(note, [], version=1) as machine:
        machine.update(order(1))
        machine.snapshot()
        with shops.reader(note, [], version=2, upgrades={1: lambda old: [0, *old]}) as reader:
            machine.update(order(2))
            assert reader.peek(list) == [0, 1, 2] and not caplog.records


def test_the_version_is_required(memory):
    with pytest.raises(TypeError, match="version"):
        wal.StateReader(memory, note, [])


# ------------------------------------------------------------------------------------------------------- advice


@pytest.mark.slow  # a value log waits a second for the owner to close it
def test_a_locked_machine_names_the_reader(local_shops):
    with local_shops(), pytest.raises(wal.WALLockedError, match=r"wal\.StateReader"):
        local_shops()


def test_there_must_be_a_log_and_the_reader_creates_none(shops):
    with pytest.raises(wal.WALNotFoundError):
        shops.reader()
    assert not wal.exists(shops.location)


def advice_for(location, error, **options):
    with pytest.raises(error) as raised:
        wal.StateReader(location, careful, Shop(), version=0, **options)
    assert not any(call in str(raised.value) for call in ("open_storage", "StateMachine(", "wal.open(", "wal.Queue("))
    return str(raised.value)


def test_the_wrong_kind_of_events_names_the_right_argument(shops):
    save(shops, 1)
    if shops.has_records:
        assert "as registry=" in advice_for(shops.location, wal.WALExistsError, codec=Unnumbered(Payment))
    else:
        assert "the codec=" in advice_for(shops.location, wal.WALExistsError, registry=REGISTRY)


def test_a_forgotten_state_codec_is_named(shops):
    with shops(state_codec=wal.Pickle(), snapshot_every=1) as shop:
        shop.update(order())
    assert "state_codec= and version= as the machine" in advice_for(shops.location, wal.RecordTypeError, **shops.kind)


def test_a_queue_is_no_machine(shops):
    wal.Queue(shops.location).close()
    assert "not the log of a state machine" in advice_for(shops.location, wal.WALExistsError, **shops.kind)


def test_a_replica_must_be_restored(local_shops):
    save(local_shops, 1)
    with wal.Replicator(local_shops.location, replica := MemoryStore()) as replicator:
        replicator.sync()
    assert "wal restore" in advice_for(replica, wal.WALExistsError, **local_shops.kind)


@pytest.mark.parametrize("where", ["directory", "store"])
def test_uncommitted_entries_are_refused_without_advice_to_take_over(where, memory):
    location = memory if where == "directory" else MemoryStore()
    storage, _ = wal.open_storage(location, registry=REGISTRY)
    with storage, wal.StateReader(location, note, [], registry=REGISTRY, version=0) as reader:
        storage.save(Progress(1), [order(1), order(2)])
        with pytest.raises(wal.IndexOrderError, match="entries 2 to 2 are not committed"):
            reader.peek(list)
        assert "not committed" in advice_for(location, wal.IndexOrderError, registry=REGISTRY)
        storage.save_state(Progress(2))
        assert reader.peek(list) == [1, 2]


def test_a_state_in_a_marker_is_refused_without_advice_to_take_over():
    storage, _ = wal.open_storage(store := MemoryStore(), registry=REGISTRY)
    with storage:
        storage.save(Progress(1), [order(1)])
        storage.save_snap(Checkpoint(1))
        storage.release(Checkpoint(1))
        assert "only a marker" in advice_for(store, wal.RecordTypeError, registry=REGISTRY)


def test_the_function_of_peek_must_be_ordinary_and_cannot_peek(local_shops):
    async def later(state):
        pass

    save(local_shops, 1)
    with local_shops.reader() as reader:
        for mistake in "ada", later, lambda state: later(state):
            with pytest.raises(TypeError, match="peek"):
                reader.peek(mistake)
        with pytest.raises(RuntimeError, match=r"in the middle of another call, peek\(\)\. Its function"):
            reader.peek(lambda state: reader.peek(deepcopy))
        assert reader.peek(deepcopy) == shop_after(1)
