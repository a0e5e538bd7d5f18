"""A ``StateReader`` that runs for long: it catches up from a newer snapshot, and failures keep no copy of its state."""

import gc
import weakref
from contextlib import suppress
from dataclasses import dataclass

import pytest

import wal
from support.interrupts import time_out_in_handler
from support.shops import Shops, careless, order, place
from wal._machine.reading import reader as reader_module

LONG_PASS, MIN_SKIPPED = 5, 20


@pytest.fixture(
    params=[(kind, where) for kind in ("records", "values") for where in ("directory", "store")], ids="-".join
)
def shops(request, memory, monkeypatch):
    monkeypatch.setattr(reader_module, "LONG_PASS_EVENTS", LONG_PASS)
    monkeypatch.setattr(reader_module, "MIN_SKIPPED_EVENTS", MIN_SKIPPED)
    return Shops("blocking", *request.param, memory / "log")


# --------------------------------------------------------------------------------------------------- far behind


def fall_behind(shops, events, *, account="ada", before_peek=lambda: None, **options):
    """Let a reader miss some events, a snapshot, and two more events. Return how many events it then applies."""
    applied = []

    def apply(shop, event):
        applied.append(event)
        careless(shop, event)

    shops().close()
    with shops.reader(apply) as reader, shops(**options) as shop:
        shop.update(order(1, account))
        shop.transact(place, *[1] * (events - 1))
        shop.snapshot()
        shop.transact(place, 1, 1)
        before_peek()
        assert reader.peek(lambda state: (state, reader.applied_index)) == (shop.state, events + 2)
        count = len(applied)
        shop.update(order())
        assert reader.peek(lambda state: state.orders) == events + 3
    return count


def test_a_reader_that_is_far_behind_starts_from_a_newer_snapshot(shops):
    assert fall_behind(shops, 100) < LONG_PASS + 2


def test_a_reader_does_not_reload_to_skip_a_few_events(shops):
    assert fall_behind(shops, MIN_SKIPPED) == MIN_SKIPPED + 2


def test_a_reader_does_not_load_a_snapshot_that_costs_more_than_its_events(shops):
    assert fall_behind(shops, 100, account="a" * 10_000) == 102


def test_a_reader_does_not_reload_for_a_snapshot_of_another_version(shops):
    assert fall_behind(shops, 100, version=1) == 102


def test_a_reader_does_not_reload_for_a_damaged_snapshot(shops):
    def damage():
        if shops.is_local:
            [file] = shops.location.glob("*.snap")
            file.write_bytes(file.read_bytes().replace(b"orders", b"ORDERS"))
        else:
            series = shops.location.series("snapshots")
            [(number, data)] = series.objects(1)
            series.delete([number])
            series.create(number, data.replace(b"orders", b"ORDERS"))

    assert fall_behind(shops, 100, before_peek=damage) == 102


def test_a_reader_does_not_reload_for_a_snapshot_that_is_gone(shops):
    assert fall_behind(shops, 100, before_peek=shops.remove_snapshots) == 102


@dataclass
class Renamed:
    sales: int = 0


@pytest.mark.parametrize("options", [{}, {"state_codec": wal.Pickle()}], ids=["another field", "another codec"])
def test_a_reader_keeps_its_state_if_a_snapshot_of_its_version_does_not_fit_its_class(shops, options):
    with shops(**options) as shop, shops.reader(lambda state, event: Renamed(state.sales + 1), Renamed()) as reader:
        shop.transact(place, *[1] * 100)
        shop.snapshot()
        assert reader.peek(lambda state: state.sales) == 100


@pytest.mark.slow
def test_with_the_defaults_a_reader_skips_the_events_that_a_snapshot_covers(path):
    applied = []
    with wal.StateMachine(path, lambda total, event: total + 1, 0) as machine:
        with wal.StateReader(path, lambda total, event: applied.append(event) or total + 1, 0, version=0) as reader:
            for _ in range(25):
                machine.transact(lambda tx: [tx.update(b"x") for _ in range(1000)])
            assert reader.peek(int) == 25_000
    assert len(applied) < 6000


# ----------------------------------------------------------------------------------------------------- failures


@pytest.fixture
def no_collector():
    """In a large program, the collector gets to old cycles only rarely."""
    gc.disable()
    yield
    gc.enable()


def refuse():
    raise ValueError("an unknown event")


def run_out_of_memory():
    raise MemoryError


def miss_a_file():
    raise FileNotFoundError


def press_ctrl_c():
    raise KeyboardInterrupt


@pytest.mark.one_quick_case
@pytest.mark.parametrize("fail", [refuse, run_out_of_memory, miss_a_file, press_ctrl_c, time_out_in_handler])
def test_a_failed_peek_keeps_no_copy_of_the_state(shops, no_collector, fail):
    states = []

    def apply(shop, event):
        states.append(weakref.ref(shop))
        if event.cents == 2:
            fail()

    with shops() as shop, shops.reader(apply) as reader:
        shop.transact(place, 1, 2)
        for _ in range(4):
            try:
                reader.peek(repr)
            except ValueError, MemoryError, OSError, KeyboardInterrupt:
                continue
            pytest.fail("the peek has succeeded")
        assert len(states) >= 8 and not any(state() for state in states)


def test_a_peek_that_finds_damage_keeps_no_copy_of_the_state(shops, no_collector):
    states = []
    with shops() as shop, shops.reader(lambda state, event: states.append(weakref.ref(state))) as reader:
        for account in "ada", "the damaged one", "eve":
            shop.update(order(1, account))
        shops.flip(b"the damaged one")
        for _ in range(4):
            try:
                reader.peek(repr)
            except wal.CorruptionError:
                continue
            pytest.fail("the peek has succeeded")
        assert not any(state() for state in states)
        shops.flip(b"the damaged one")


def test_a_peek_that_loses_its_store_keeps_no_copy_of_the_state(no_collector):
    def fail(*_):
        raise wal.StoreUnavailableError("the store is away")

    def apply_and_lose_the_store(shop, event):
        states.append(weakref.ref(shop))
        shops.location.on_read = fail

    shops, states = Shops("blocking", "values", "store", None), []
    with shops() as shop, shops.reader(apply_and_lose_the_store) as reader:
        shop.update(order())
        for _ in range(4):
            with suppress(wal.StoreUnavailableError):
                reader.peek(repr)
            shops.location.on_read = lambda: None
        assert len(states) == 4 and not any(state() for state in states[:-1])
