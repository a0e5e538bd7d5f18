"""``verify`` compares all that pickle would store, whatever an ``__eq__`` ignores."""

import pickle
from functools import cached_property

import pytest
from cachetools import LRUCache

import wal
from support.machines import nothing
from support.shops import order
from wal.stores import MemoryStore


class Lot:
    def __init__(self):
        self.name, self.left = "lamps", 5

    def __eq__(self, other):
        return self.name == other.name


class Shelf(list):
    def __init__(self):
        self.left = 5


@pytest.mark.parametrize("rebuild", [False, True])
def test_an_attribute_that_equality_ignores_is_named(shops, rebuild):
    def sell(lots, event):
        lots.setdefault(event.account, Lot()).left -= 1

    with shops(sell, {}, state_codec=wal.Pickle()) as machine:
        machine.update(order())
        machine.snapshot()
        machine.verify(rebuild=rebuild)
        machine.state["ada"].left = 9
        with pytest.raises(wal.WALError, match=r"dict\['ada'\]\.left .* 4, not as 9.*cached_property.*__getstate__"):
            machine.verify(rebuild=rebuild)


def full_cache():
    cache = LRUCache(2)
    cache.update(a=1, b=2)
    return cache


@pytest.mark.parametrize("codec", [wal.Pickle(), pickle], ids=["Pickle", "pickle"])
@pytest.mark.parametrize(
    ("make", "change", "message"),
    [
        (Shelf, lambda state: setattr(state["held"], "left", 9), r"\['held'\]\.left"),
        (full_cache, lambda state: state["held"]["a"], "another order"),
    ],
)
def test_a_change_that_only_pickle_sees_is_found_each_time(codec, make, change, message):
    with wal.StateMachine(MemoryStore(), nothing, {"held": make()}, state_codec=codec) as machine:
        machine.verify()
        change(machine.state)
        for _ in range(2):
            with pytest.raises(wal.WALError, match=message):
                machine.verify()


FREE = Shelf()


@pytest.mark.parametrize("codec", [wal.Pickle(), pickle], ids=["Pickle", "pickle"])
def test_a_constant_that_each_snapshot_copies_is_no_difference(path, codec):
    def apply(state, event):
        state[event] = FREE

    for run in range(3):
        with wal.StateMachine(path, apply, {}, state_codec=codec) as machine:
            machine.update(b"before %d" % run)
            machine.snapshot()
            machine.update(b"after %d" % run)
            machine.verify()
            machine.verify(rebuild=True)
            assert len(machine.state) == 2 * run + 2


class WithCachedProperty(Lot):
    @cached_property
    def label(self):
        return self.name.title()


class WithGetstate(Lot):
    memo = None

    @property
    def label(self):
        self.memo = self.memo or self.name.title()
        return self.memo

    def __getstate__(self):
        return {name: value for name, value in vars(self).items() if name != "memo"}


@pytest.mark.parametrize("cls", [WithCachedProperty, WithGetstate])
def test_a_memo_that_follows_the_advice_is_no_difference(cls):
    with wal.StateMachine(MemoryStore(), nothing, [cls()], state_codec=wal.Pickle()) as machine:
        assert machine.state[0].label == "Lamps"
        machine.verify()
        machine.verify(rebuild=True)
