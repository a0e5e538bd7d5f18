"""If the log is damaged under a running machine, a snapshot saves the state that is in memory."""

import asyncio
import errno
import pickle
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import wal
from support.logs import HANG
from support.machines import REGISTRY, nothing
from support.shops import Gate, Shop, SlowSnapshots, careful, order, place, shop_after
from wal._disk.files import OperatingSystem
from wal._machine import snapshots


@pytest.fixture(autouse=True)
def all_large(monkeypatch):
    monkeypatch.setattr(snapshots, "LARGE_BYTES", 1)
    monkeypatch.setattr("wal._machine.watch.MAX_STATE_BYTES", 1)
    monkeypatch.setattr("wal._remote.values.writer.RECENT_BYTES", 0)


def events(caplog):
    return [record.wal_event for record in caplog.records]


def fill(shop):
    for account in "first", "needle", "third":
        shop.update(order(1, account))


@pytest.mark.one_quick_case
@pytest.mark.parametrize("background", [False, True])
@pytest.mark.parametrize("is_automatic", [False, True])
def test_a_damaged_event_does_not_prevent_a_snapshot(shops, caplog, background, is_automatic):
    with shops(snapshot_every=4 if is_automatic else None, background_snapshots=background) as shop:
        fill(shop)
        shops.flip(b"needle")
        shop.update(order())
        if not is_automatic:
            shop.snapshot()
    assert events(caplog) == ["replay_failed"]
    assert shops.stored(nothing).orders == 4


@pytest.mark.one_quick_case
@pytest.mark.parametrize("background", [False, True])
def test_later_events_and_rollbacks_do_not_depend_on_the_damaged_segment(shops, caplog, background):
    with shops(background_snapshots=background) as shop:
        for account in "needle", *["ada"] * 9:
            shop.update(order(1, account))
        shops.flip(b"needle")
        shop.snapshot()
        shop.update(order())
        with pytest.raises(ValueError):
            shop.transact(place, 1, -1)
        shop.update(order())
        shop.verify()
        assert [index for index, _ in shop.events(11)] == [11, 12]
    with shops(background_snapshots=background) as shop:
        assert shop.update(order()) == shop.state.orders == 13
        shop.snapshot()
    assert events(caplog) == ["replay_failed"]


def test_an_event_that_comes_while_that_snapshot_is_saved_does_not_go_into_the_damaged_segment(local_shops):
    disk = SlowSnapshots()
    with local_shops(fs=disk, snapshot_every=4, background_snapshots=True) as shop, ThreadPoolExecutor(1) as pool:
        fill(shop)
        local_shops.flip(b"needle")
        disk.gate.shut()
        shop.update(order())
        assert disk.gate.is_reached.wait(HANG)
        assert shop._lock.locked() if local_shops.is_blocking else shop._driver._turns.is_paused
        update = pool.submit(shop.update, order())
        disk.gate.is_open.set()
        assert update.result() == 5
    assert local_shops.stored().orders == 5


def test_lost_snapshots_do_not_prevent_another_one(shops, caplog):
    with shops(keep_events=False) as shop:
        for _ in range(4):
            shop.update(order())
            shop.snapshot()
        shops.remove_snapshots()
        shop.update(order())
        shop.snapshot()
    assert events(caplog) == ["replay_failed"]
    assert shops.stored(nothing) == shop_after(5)


def test_a_lost_object_does_not_prevent_a_snapshot(remote_shops, caplog):
    with remote_shops() as shop:
        fill(shop)
        remote_shops.location.series("log").delete([3])
        shop.snapshot()
    assert events(caplog) == ["replay_failed"]
    assert remote_shops.stored(nothing).orders == 3


@pytest.mark.parametrize(("number", "expected"), [(errno.EIO, [3]), (errno.EMFILE, [])])
def test_a_bad_sector_is_damage_and_a_passing_error_is_not(local_shops, number, expected):
    class Disk(OperatingSystem):
        error = None

        def open(self, path, *arguments):
            if path.suffix == ".wal" and self.error is not None:
                error, self.error = self.error, None
                raise error
            return super().open(path, *arguments)

    with local_shops(fs=(disk := Disk())) as shop:
        fill(shop)
        disk.error = OSError(number, "cannot read")
        with suppress(OSError):
            shop.snapshot()
    assert wal.Snapshotter(local_shops.location).indexes() == expected


def test_only_one_snapshot_is_taken_from_memory(shops, caplog):
    with shops() as shop:
        fill(shop)
        shops.flip(b"needle")
        shop.snapshot()
        shops.flip(b"needle")
        shop.update(order())
        shop.state.orders = 100
        shop.snapshot()
    assert events(caplog) == ["replay_failed", "state_reloaded"]
    assert shops.stored(nothing).orders == 4


def test_a_state_from_memory_must_come_back_unchanged(shops):
    with shops() as shop:
        fill(shop)
        shops.flip(b"needle")
        shop.state.balances["tuple"] = (1, 2)
        with pytest.raises(wal.RecordTypeError, match="cannot be stored"):
            shop.snapshot()


def test_nothing_is_saved_from_memory_if_a_refusal_cannot_be_checked(shops):
    with shops() as shop:
        fill(shop)
        shops.flip(b"needle")
        with pytest.raises(ValueError):
            shop.update(order(-1))
        with pytest.raises(wal.CorruptionError if shops.is_blocking else wal.WALFailedError) as raised:
            shop.snapshot()
        assert shops.is_blocking or isinstance(raised.value.__cause__, wal.CorruptionError)
        shops.flip(b"needle")
        shop.snapshot()  # the files are restored, and there was no snapshot of this event yet
        assert shop.state.orders == 3
    assert shops.stored(nothing).orders == 3


def test_a_harmless_refusal_does_not_prevent_a_later_rescue(shops, caplog):
    with shops(careful) as shop:
        fill(shop)
        with pytest.raises(ValueError):
            shop.update(order(-1))
        shops.flip(b"needle")
        shop.snapshot()
    assert events(caplog) == ["replay_failed"]
    assert shops.stored(nothing).orders == 3


@pytest.mark.parametrize("background", [False, True])
def test_closing_saves_the_state_if_the_last_snapshot_finds_damage(memory, background):
    def apply(shop, event):
        if threading.current_thread() is not threading.main_thread():
            gate.enter()
        careful(shop, event)

    async def main():
        options = {"registry": REGISTRY, "snapshot_every": 1, "background_snapshots": background}
        shop = await wal.aio.StateMachine(memory, apply, Shop(), **options)
        await shop.update(order())
        closing = asyncio.ensure_future(shop.close())
        await asyncio.sleep(0)
        gate.is_open.set()
        await closing

    gate = Gate()
    gate.shut()
    gate.error = wal.CorruptionError(memory, 0, "the replay has met damage")
    asyncio.run(main())
    with wal.StateMachine(memory, nothing, Shop(), registry=REGISTRY) as shop:
        assert shop.state == shop_after(1)


def test_a_snapshot_that_a_replay_has_found_damaged_is_saved_again(memory):
    with wal.StateMachine(memory, list.append, [], state_codec=pickle) as machine:
        machine.update(b"one")
        machine.snapshot()
        [file] = memory.glob("*.snap")
        intact = file.read_bytes()
        file.write_bytes(intact[:-1] + bytes([intact[-1] ^ 1]))
        machine.verify()
        machine.snapshot()
        assert file.read_bytes() == intact
