"""Comparing states that hold caches, arrays and data frames: it changes nothing, and reports only real differences."""

import pickle
import threading
from collections import UserDict

import numpy
import pytest

import wal
from wal._machine.state.differences import describe_difference


def copy(state):
    return pickle.loads(pickle.dumps(state))


def is_same(state, back):
    return describe_difference(state, back, None) is None


class Sessions:
    def __init__(self, cache):
        self.cache = cache

    def apply(self, user):
        self.cache[user] = True


class Locked(UserDict):
    def __init__(self, **items):
        super().__init__(items)
        self.lock, self.owner = threading.Lock(), id(self)


@pytest.mark.parametrize("kind", ["LRUCache", "LFUCache", "TTLCache"])
def test_verify_does_not_change_which_key_a_cache_evicts(path, kind):
    options = {"ttl": 10, "timer": int} if kind == "TTLCache" else {}
    initial = Sessions(getattr(pytest.importorskip("cachetools"), kind)(3, **options))
    with wal.StateMachine(path, Sessions.apply, initial, codec=wal.JSON(str), state_codec=wal.Pickle()) as machine:
        for user in "abcaac":
            machine.update(user)
        machine.verify()
        machine.update("d")
        assert sorted(machine.state.cache) == ["a", "c", "d"]
        machine.verify()


def test_a_cache_keeps_its_order_beside_a_mapping_whose_attributes_differ():
    cache = pytest.importorskip("cachetools").LRUCache(2)
    cache.update(a=1, b=2)
    assert cache["a"] == 1
    assert is_same([Locked(a=1), cache], [Locked(a=1), copy(cache)])
    assert cache.popitem() == ("b", 2)


def test_mappings_with_other_items_differ():
    assert not is_same(Locked(a=1), Locked(a=2))
    assert not is_same(UserDict(a=Sessions(1)), UserDict(a=Sessions(2)))
    assert is_same(UserDict(a=1, b=2), UserDict(b=2, a=1))


def test_a_failed_comparison_of_attributes_hides_no_difference():
    def state(number):
        mapping = UserDict()
        mapping.shared = shared = Sessions(number)
        return [mapping, [[[[shared]]]]]

    assert not is_same(state(1), state(2))


@pytest.mark.parametrize("depth", [40, pytest.param(1500, marks=pytest.mark.slow)])
def test_deeply_nested_mappings_are_compared(depth):
    def nested(leaf):
        for _ in range(depth):
            leaf = UserDict(inner=leaf)
        return leaf

    assert is_same(nested(1), nested(1))
    assert not is_same(nested(1), nested(2))


def test_mappings_that_refer_to_each_other_and_differ_in_an_attribute_are_compared():
    def network():
        members = [UserDict(number=number) for number in range(60)]
        for number, member in enumerate(members):
            member.friends, member.log = members[number + 1 : number + 3], [[[id(member)]]]
        return members[0]

    assert is_same(network(), network())


BOARD = numpy.arange(6).reshape(2, 3)


@pytest.mark.parametrize(
    "array",
    [BOARD.T, BOARD[:, ::2], BOARD.T * numpy.nan, BOARD.astype(object).T, BOARD.astype(str).T, BOARD.T[:0]],
    ids=["transposed", "strided", "nan", "objects", "text", "empty"],
)
def test_an_array_is_the_same_in_any_memory_order(array):
    assert is_same({"board": array}, {"board": array.copy(order="C")})


@pytest.mark.parametrize(
    "other",
    [BOARD.T + 1, BOARD.T.astype(float), BOARD.T.copy().view("u8"), BOARD.reshape(3, 2), BOARD.T.reshape(2, 3)],
    ids=["values", "dtype", "same bytes", "same memory", "shape"],
)
def test_arrays_with_other_values_types_or_shapes_differ(other):
    assert not is_same(BOARD.T, other)


def test_the_mask_of_an_array_is_compared():
    masked = numpy.ma.masked_equal(BOARD, 1)
    assert not is_same(masked, numpy.ma.masked_array(masked.filled(), fill_value=1))


@pytest.mark.slow
def test_verify_accepts_data_frames_and_finds_a_changed_one(path):
    pandas = pytest.importorskip("pandas")

    def apply(state, cents):
        state["prices"].loc[len(state["prices"])] = [cents / 100, float("nan")]
        state["prices"][f"column {cents}"] = "a"
        state["totals"], state["labels"] = state["prices"]["price"].cumsum(), state["prices"].columns
        state["kinds"] = pandas.Categorical(["a", "b"])

    initial = {"prices": pandas.DataFrame({"price": [1.0], "amount": [2.0]})}
    with wal.StateMachine(path, apply, initial, codec=wal.JSON(int), state_codec=wal.Pickle()) as machine:
        machine.update(250)
        machine.snapshot()
        machine.verify()
        machine.state["prices"].loc[0, "price"] = 9.0
        with pytest.raises(wal.WALError, match="prices") as caught:
            machine.verify()
        assert "harmless" not in str(caught.value)
