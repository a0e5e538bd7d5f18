"""A machine replaces a snapshot that was lost."""

import asyncio

import pytest

import wal
from support.machines import count, nothing
from support.shops import GatedDisk, order, shop_after
from wal._machine import snapshots

LOSSES = {
    "deleted": lambda file: file.unlink(),
    "cut": lambda file: file.write_bytes(file.read_bytes()[:-1]),
    "overwritten": lambda file: file.write_bytes(bytes(file.stat().st_size)),
}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("loss", LOSSES)
@pytest.mark.parametrize("large_bytes", [1, snapshots.LARGE_BYTES])
def test_an_idle_machine_replaces_its_lost_snapshot(local_shops, small_segments, monkeypatch, loss, large_bytes):
    monkeypatch.setattr(snapshots, "LARGE_BYTES", large_bytes)
    with local_shops(keep_events=False) as shop:
        for _ in range(4):
            shop.update(order(1, "a" * 5000))
            shop.snapshot()
        for _ in range(2):
            for file in local_shops.location.glob("*.snap"):
                LOSSES[loss](file)
            shop.snapshot()
            assert wal.Snapshotter(local_shops.location).is_intact(4)
    assert local_shops.stored(nothing).orders == 4


def test_an_idle_machine_reads_its_snapshot_only_once_and_still_notices_a_loss(local_shops):
    class Disk(GatedDisk):
        def pread(self, fd, length, offset):
            reads.append(length)
            return super().pread(fd, length, offset)

    reads = []
    with local_shops(fs=Disk(local_shops.gate)) as shop:
        shop.update(order())
        shop.snapshot()
        shop.snapshot()
        reads.clear()
        shop.snapshot()
        assert not reads
        local_shops.remove_snapshots()
        shop.snapshot()
    assert local_shops.stored(nothing) == shop_after(1)


def test_no_task_returns_before_the_lost_snapshot_is_replaced(memory):
    async def snapshot(machine):
        await machine.snapshot()
        return wal.Snapshotter(memory).indexes()

    async def main():
        async with wal.aio.StateMachine(memory, count, 0) as machine:
            await machine.update(b"1")
            await machine.snapshot()
            next(memory.glob("*.snap")).unlink()
            return await asyncio.gather(*(snapshot(machine) for _ in range(3)))

    assert asyncio.run(main()) == [[1]] * 3
