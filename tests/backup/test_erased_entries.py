"""What a log has deleted leaves its replica once the restore points that had it have expired."""

import pytest

import wal
from support.erasing import SECRET, erase, fill, holders
from support.replicas import replicator
from wal._backup.replication.replica_writer import CHAIN_BYTES, ReplicaWriter
from wal._disk.files import OPERATING_SYSTEM
from wal.stores import MemoryStore

KEEP_S = 1000


def copies_in(store):
    return sum(SECRET in data for name in ("log", "blobs") for _, data in store.series(name).objects(1))


def is_in(store):
    return copies_in(store) > 0


class Copier:
    """Adds a point when it is called, if need be as a replicator that has just started."""

    def __init__(self, path, store, restarts):
        self.start = lambda: ReplicaWriter(OPERATING_SYSTEM, path, store, KEEP_S)
        self.writer = None if restarts else self.start()

    def __call__(self):
        (self.writer or self.start()).copy()


def erase_records(log, copy):
    with pytest.raises(wal.WALLockedError):
        erase(log)
    copy()
    erase(log)


def erase_values(log, copy):
    log.trim(log.last_index + 1)
    copy()
    log.trim(log.last_index + 1)


KINDS = {
    "records": (wal.WAL.create, lambda log, data: log.save(None, [wal.Entry(wal.NEXT, data)]), erase_records),
    "values": (wal.open, lambda log, data: log.append(data), erase_values),
}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("is_idle", [False, True], ids=["busy", "idle"])
@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
@pytest.mark.parametrize("kind", KINDS)
def test_erased_data_leaves_the_replica_when_its_points_expire(memory, clock, kind, restarts, is_idle):
    (create, save, erase_all), path, store = KINDS[kind], memory / "log", MemoryStore()
    with create(path) as log:
        copy = Copier(path, store, restarts)
        for data in b"in the base", SECRET, SECRET:
            save(log, data)
            copy()
        erase_all(log, copy)
        assert not holders(path)
        for pause_s, is_kept in (0, True), (KEEP_S / 2, True), (KEEP_S, False):
            clock.now += pause_s
            if not is_idle:
                save(log, b"other")
            copy()
            assert is_in(store) == is_kept

        last = max(store.series("log").numbers())
        clock.now += 2 * KEEP_S
        copy()
        assert max(store.series("log").numbers()) == last + restarts  # only a fence, since nothing is left to free
    wal.restore(store, memory / "restored")
    with (wal.WAL.open if kind == "records" else wal.open)(memory / "restored") as log:
        assert (log.first_index, log.last_index) == (4, 3 if is_idle else 6)


@pytest.mark.parametrize("idle_rounds", [0, 1, 3])
@pytest.mark.parametrize("is_restarted", [False, True])
def test_idle_rounds_do_not_delay_the_expiry_of_a_snapshot(memory, clock, idle_rounds, is_restarted):
    store, keep_s = MemoryStore(), 100_000
    with wal.open(memory) as log:
        writer = ReplicaWriter(OPERATING_SYSTEM, memory, store, keep_s)
        wal.Snapshotter(memory).save(wal.SnapshotData(log.append(b"first"), SECRET))
        writer.copy()
        next(memory.glob("*.snap")).unlink()
        clock.now += keep_s / 50
        writer.copy()
        removed = clock.now
        log.append(b"second")
        writer._chain_bytes = CHAIN_BYTES  # once there is a later base, idle rounds look for expired points
        clock.now += keep_s / 50
        writer.copy()
        if is_restarted:
            writer = ReplicaWriter(OPERATING_SYSTEM, memory, store, keep_s)
        for age, is_kept in (0.5, True), (0.995, True), (1.01, False):
            clock.now = removed + age * keep_s
            for _ in range(idle_rounds):
                writer.copy()
            log.append(b"later")
            writer.copy()
            assert is_in(store) == is_kept


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
def test_a_deleted_snapshot_leaves_the_replica_of_an_idle_machine(memory, clock, restarts):
    def apply(state, event):
        return event.decode()[::-1]  # so that only a snapshot holds the secret

    path, store = memory / "log", MemoryStore()
    with wal.StateMachine(path, apply, "") as machine:
        copy = Copier(path, store, restarts)
        for event in SECRET[::-1], b"one", b"two", b"three":
            machine.update(event)
            machine.snapshot()
            copy()
    assert not holders(path)
    for pause_s, is_kept in (0.9 * KEEP_S, True), (0.2 * KEEP_S, False):
        clock.now += pause_s
        copy()
        assert is_in(store) == is_kept

    last = max(store.series("log").numbers())
    clock.now += 2 * KEEP_S
    copy()
    assert max(store.series("log").numbers()) == last + restarts  # only a fence, since nothing is left to free
    wal.restore(store, memory / "restored")
    with wal.StateMachine(memory / "restored", apply, "") as machine:
        assert machine.state == "eerht"


def test_a_deleted_snapshot_uploads_no_value_again_if_nothing_expires(memory):
    with wal.open(memory) as log:
        writer = ReplicaWriter(OPERATING_SYSTEM, memory, store := MemoryStore(), None)
        wal.Snapshotter(memory).save(wal.SnapshotData(log.append(SECRET), b"state"))
        writer.copy()
        next(memory.glob("*.snap")).unlink()
        writer.copy()
    assert copies_in(store) == 1


@pytest.mark.parametrize("has_later_base", [False, True])
@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
def test_a_snapshot_that_was_deleted_before_keep_s_was_set_expires_on_time(memory, clock, restarts, has_later_base):
    with wal.open(memory) as log:
        writer = ReplicaWriter(OPERATING_SYSTEM, memory, store := MemoryStore(), None)
        writer.copy()
        wal.Snapshotter(memory).save(wal.SnapshotData(log.append(b"first"), SECRET))
        writer.copy()
        next(memory.glob("*.snap")).unlink()
        clock.now += KEEP_S / 2
        writer.copy()
        removed = clock.now
        if has_later_base:
            log.append(b"second")
            writer._chain_bytes = CHAIN_BYTES
            clock.now += KEEP_S / 2
            writer.copy()
    copy = Copier(memory, store, restarts)
    for age, is_kept in (0.9, True), (1.1, False):
        clock.now = removed + age * KEEP_S
        copy()
        assert is_in(store) == is_kept


def test_a_replica_of_0_6_gets_rid_of_what_was_erased_before(memory, clock):
    path, store = memory / "log", MemoryStore()
    with wal.WAL.create(path) as log:
        old = ReplicaWriter(OPERATING_SYSTEM, path, store, KEEP_S)

        def copy_without_base():
            old._base_segment = max(path.glob("*.wal")).name
            old.copy()

        fill(log)
        old.copy()
        erase_records(log, copy_without_base)
        copy_without_base()
        clock.now += 2 * KEEP_S
        copy = Copier(path, store, restarts=False)
        copy()
        assert is_in(store)
        clock.now += 2 * KEEP_S
        copy()
        assert not is_in(store)


def test_a_storage_beside_a_replicator_needs_one_more_release(memory):
    """The steps of "Erasing data" in the manual."""
    with wal.open_storage(memory)[0] as storage, replicator(memory, MemoryStore()) as running:
        storage.save(None, [wal.Entry(wal.NEXT, SECRET)])
        storage.save_snap(wal.SnapshotData(1, SECRET))
        for _ in range(3):
            [index] = storage.save(None, [wal.Entry(wal.NEXT, b"no change")])
            storage.save_snap(snapshot := wal.SnapshotData(index, b"the state without it"))
            storage.release(snapshot)
        running.sync()
        storage.release(snapshot)
        assert not holders(memory)


@pytest.mark.parametrize("options", [{}, {"registry": wal.RecordRegistry()}], ids=["values", "records"])
def test_a_machine_beside_a_replicator_must_wait_for_it_in_each_round(memory, options):
    """The steps of "Erasing data" in the manual."""

    def apply(state, event):
        return getattr(event, "data", event).decode()

    def update(data):
        machine.update(wal.Entry(wal.NEXT, data) if options else data)

    machine = wal.StateMachine(memory, apply, "", keep_events=False, **options)
    with machine, replicator(memory, MemoryStore()) as running:
        update(SECRET)
        machine.snapshot()
        update(b"removed")
        for _ in range(3):
            update(b"no change")
            running.sync()
            machine.snapshot()
        assert not holders(memory)
