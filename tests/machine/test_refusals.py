"""An ``update`` that ``apply`` refuses leaves no trace, whatever it has changed and whatever else is going on."""

import json
import random
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from dataclasses import dataclass, field

import pytest

import wal
from support.shops import Shop, careful, careless, order, place, shop_after
from wal._machine import snapshots
from wal.stores import MemoryStore

pytestmark = pytest.mark.usefixtures("unwatched")


def refuse(shop, cents=-1):
    with pytest.raises(ValueError, match="a negative amount"):
        shop.update(order(cents))


def sometimes_careless(shop, event):
    (careless if event.cents == -2 else careful)(shop, event)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("keep_events", [True, False])
@pytest.mark.parametrize("snapshot", ["small", "audited", "background", "unaudited"])
def test_memory_and_a_restart_follow_a_model(shops, monkeypatch, small_segments, caplog, keep_events, snapshot):
    if snapshot != "small":
        monkeypatch.setattr(snapshots, "LARGE_BYTES", 1)
    options = {"background_snapshots": snapshot == "background", "audit_snapshots": snapshot != "unaudited"}
    chance, model = random.Random(f"{keep_events} {snapshot}"), Shop()
    for _ in range(2):
        with shops(sometimes_careless, snapshot_every=4, keep_events=keep_events, **options) as shop:
            assert shop.state == model
            for step in chance.choices(
                ["update", "harmless", "careless", "rollback", "snapshot"], [8, 5, 3, 1, 1], k=40
            ):
                if step == "update":
                    shop.update(event := order(chance.randrange(9), chance.choice("abc") * 500))
                    careful(model, event)
                elif step == "rollback":
                    with pytest.raises(ValueError):
                        shop.transact(place, 1, -2)
                elif step == "snapshot":
                    shop.snapshot()
                else:
                    refuse(shop, -1 if step == "harmless" else -2)
                assert shop.transact(lambda tx: deepcopy(tx.state)) == model
    assert shops.stored() == model
    assert {record.wal_event for record in caplog.records} == {"state_reloaded"}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("background", [False, True])
def test_no_thread_sees_a_refused_change(shops, monkeypatch, small_segments, background):
    def work(number):
        for _ in range(8):
            shop.update(order())
            refuse(shop, -1 - number % 2)
            assert shop.transact(lambda tx: tx.state.orders == tx.state.balances["ada"])

    monkeypatch.setattr(snapshots, "LARGE_BYTES", 1)
    options = {"snapshot_every": 3, "keep_events": False, "background_snapshots": background}
    with shops(sometimes_careless, **options) as shop, ThreadPoolExecutor(4) as threads:
        list(threads.map(work, range(4)))
    assert shops.stored() == shop_after(32)


def test_every_refusal_in_a_long_log_is_undone(shops):
    with shops() as shop:
        shop.transact(place, *[1] * 1100)
        for _ in range(5):
            refuse(shop)
            assert shop.state == shop_after(1100)


def test_harmless_refusals_keep_the_state_object_and_replay_each_event_once(shops, caplog):
    with shops(careful) as shop:
        state = shop.state
        for _ in range(20):
            shop.update(order())
            refuse(shop)
            refuse(shop)
        assert shop.state is state and not caplog.records
    assert shops.applied == 20 * 4


class Account:
    def __init__(self):
        self.number, self.cents = 1, 0

    def __eq__(self, other):
        return self.number == other.number


def test_a_change_that_equality_ignores_is_undone():
    def apply(accounts, cents):
        accounts[0].cents += cents
        if cents < 0:
            raise ValueError

    with wal.StateMachine(MemoryStore(), apply, [Account()], codec=json, state_codec=wal.Pickle()) as machine:
        machine.update(5)
        with pytest.raises(ValueError):
            machine.update(-9)
        assert machine.state[0].cents == 5


@dataclass
class Indexed:
    names: list[str]
    known: set[str] = field(init=False)

    def __post_init__(self):
        self.known = set(self.names)


class OnlyNames:
    def encode(self, state):
        return json.dumps(state.names).encode()

    def decode(self, data):
        return Indexed(json.loads(data))


def test_a_change_that_the_codec_omits_is_undone():
    def apply(state, name):
        state.known.add(name)
        raise ValueError

    with wal.StateMachine(MemoryStore(), apply, Indexed([]), codec=json, state_codec=OnlyNames()) as machine:
        with pytest.raises(ValueError):
            machine.update("ada")
        assert machine.state.known == set()
