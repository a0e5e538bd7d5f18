"""The machine's own checks leave an LRU cache in the order that a restart gives it."""

import pickle
import zlib
from types import SimpleNamespace

import pytest

import wal
from support.shops import order

cachetools = pytest.importorskip("cachetools")


class Compressed:
    def encode(self, state):
        return zlib.compress(wal.Pickle().encode(state))

    def decode(self, data):
        return wal.Pickle().decode(zlib.decompress(data))


def visit(state, event):
    state["recent"][event.account] = event.cents
    if event.cents < 0:
        raise ValueError("too late")


def initial():
    return {"recent": cachetools.LRUCache(3)}


@pytest.mark.parametrize("codec", [wal.Pickle(), Compressed(), pickle], ids=["Pickle", "wrapped", "pickle"])
def test_the_early_checks_do_not_change_which_key_is_evicted(shops, codec):
    with shops(visit, initial(), state_codec=codec) as shop:
        for account in "abcaaaaaaad":  # the tenth event is checked
            shop.update(order(1, account))
        assert sorted(shop.state["recent"]) == ["a", "c", "d"]


def test_the_early_check_is_quiet_for_a_codec_that_brings_back_an_equal_state(memory, recwarn):
    pydantic = pytest.importorskip("pydantic")
    user = pydantic.create_model("User", credit=(int, 0))
    adapter = pydantic.TypeAdapter(dict[str, user])
    codec = SimpleNamespace(encode=adapter.dump_json, decode=adapter.validate_json)  # it forgets which fields were set
    with wal.StateMachine(memory, lambda users, _: users.update(ada=user()), {}, state_codec=codec) as machine:
        machine.update(b"")
    assert not recwarn


def test_a_state_that_is_reloaded_after_a_refusal_has_the_order_of_the_log(shops):
    with shops(visit, initial(), state_codec=wal.Pickle()) as shop:
        for account in "abca":
            shop.update(order(1, account))
        with pytest.raises(ValueError):
            shop.update(order(-1, "c"))
        shop.update(order(1, "d"))
        assert sorted(shop.state["recent"]) == ["a", "c", "d"]
