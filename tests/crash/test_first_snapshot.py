"""A snapshot at index 0 seeds a new storage. After any crash, it is there with its own marker, or not at all."""

import asyncio
import logging
from dataclasses import dataclass

import pytest

import wal
import wal.aio
from crash.crashes import PATH, Watch
from support.formats import BOTH_FORMATS
from wal.testing import SimulatedDisk

pytestmark = BOTH_FORMATS


@dataclass
class Stock(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    count: int = 0


@dataclass
class Setup(wal.JSONRecord, wal.HardState):
    is_seeded: bool = False
    committed: int = 0


REGISTRY = wal.RecordRegistry(state=Setup, snapshot=Stock)
OPTIONS = {"registry": REGISTRY, "segment_bytes": 4096}
SEED, DATA = Stock(0, 40), wal.SnapshotData(0, b"seed")


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.CRITICAL, logger="wal")  # many repairs


def recover(disk):
    storage, recovered = wal.open_storage(PATH, fs=disk, **OPTIONS)
    storage.close()
    return recovered


def save(disk, state, marker=SEED):
    """Save the snapshot, and return what a power cut right after the call would leave."""
    with wal.open_storage(PATH, fs=disk, sync=False, **OPTIONS)[0] as storage:
        storage.save_snap(DATA, state, marker=marker)
        return SimulatedDisk(disk.synced_files())


def stream(disk, state):
    with wal.open_storage(PATH, fs=disk, **OPTIONS)[0] as storage:
        with storage.write_snapshot(0, state=state, marker=(marker := Stock())) as file:
            file.write(DATA.data)
            marker.count = SEED.count


def save_in_asyncio(disk, state):
    async def main():
        storage, _ = await wal.aio.open_storage(PATH, fs=disk, lazy=True, **OPTIONS)
        async with storage:
            await storage.save_snap(DATA, state, marker=SEED)

    asyncio.run(main())


def crash_during(disk, call, check):
    with Watch(disk, lambda crashed, *_: check(crashed)) as watch:
        call()
        watch.look()
    assert not watch.failure
    assert watch.crashes > 5


@pytest.mark.parametrize(
    ("seed", "state"), [(save, None), (save, Setup(True)), (stream, Setup(True)), (save_in_asyncio, None)]
)
@pytest.mark.slow(everywhere=True)
def test_a_crash_leaves_the_seed_or_nothing_and_the_call_can_be_repeated(seed, state):
    def check(crashed):
        found = recover(crashed)
        if found.snapshot is None:
            assert (found.marker, found.state) == (None, Setup())
        else:
            assert (found.snapshot, found.marker) == (DATA, SEED)
        found = recover(save(crashed, state))
        assert (found.snapshot, found.marker, found.state) == (DATA, SEED, state or Setup())

    recover(disk := SimulatedDisk())
    crash_during(disk, lambda: seed(disk, state), check)
    assert wal.valid_snapshots(PATH, registry=REGISTRY, fs=disk) == [Stock(), SEED]


def test_another_seed_never_gets_the_marker_that_a_crash_has_left():
    def check(crashed):
        assert recover(crashed).marker in (None, Stock())

    with wal.WAL.create(PATH, fs=(disk := SimulatedDisk()), **OPTIONS) as log:
        log.save_snap(SEED)
    crash_during(disk, lambda: save(disk, None, Stock()), check)


@pytest.mark.parametrize(("state", "entries"), [(Setup(committed=1), []), (None, [wal.Entry(1)])])
def test_repeating_the_seed_does_not_change_the_hard_state_of_a_storage_in_use(state, entries):
    with wal.open_storage(PATH, fs=save(SimulatedDisk(), None), **OPTIONS)[0] as storage:
        with pytest.raises(wal.IndexOrderError):
            storage.save_snap(DATA, Setup(True), marker=Stock(0, 41))
        storage.save(state, entries)
        with pytest.raises(wal.IndexOrderError):
            storage.save_snap(DATA, Setup(True), marker=SEED)
