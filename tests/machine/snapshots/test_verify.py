"""``verify`` compares memory with a restart, and the early checks report a codec that changes the state."""

import itertools
import json
import math
import pickle
import threading
from collections import Counter
from dataclasses import dataclass
from decimal import Decimal
from types import SimpleNamespace
from uuid import UUID

import pydantic
import pytest

import wal
from support.logs import logged
from support.machines import nothing
from support.shops import Shop, careless, order, place, shop_after


def test_a_sound_machine_is_verified_and_stays_as_it_is(shops):
    with shops() as shop:
        shop.verify()
        shop.transact(place, 1, 1, 1, 1)
        shop.snapshot()
        shop.update(order())
        state, writes = shop.state, shops.gate.passed
        shop.verify()
        assert shop.state is state and state == shop_after(5)
        assert shops.gate.passed == writes


def test_a_change_outside_apply_is_named_and_not_undone(shops, unwatched):
    with shops() as shop:
        shop.update(order())
        shop.transact(lambda tx: tx.state.balances.update(ada=7))
        with pytest.raises(wal.WALError, match=r"Shop.balances\['ada'\] would be read back as 1, not as 7"):
            shop.verify()
        assert shop.state == Shop(1, {"ada": 7})
        shop.state.balances["bob"] = 1
        with pytest.raises(wal.WALError, match=r"Shop.balances would lack the key 'bob'"):
            shop.verify()


def test_an_apply_that_is_not_deterministic_is_exposed(shops):
    clock, threads = itertools.count(), []

    def apply(shop, event):
        threads.append(threading.current_thread())
        shop.orders = next(clock)

    with shops(apply) as shop:
        shop.update(order())
        with pytest.raises(wal.WALError, match=r"Shop\.orders would be read back as 1, not as 0"):
            shop.verify()
    assert (threads[0] is threads[1]) == shops.is_blocking


def test_a_restart_that_would_fail_is_reported(shops, unwatched):
    def apply(shop, event):
        shop.balances[event.account] += event.cents

    with shops(apply) as shop:
        shop.state.balances["ada"] = 0
        shop.update(order())
        with pytest.raises(wal.WALError, match=r"a restart would fail with KeyError.*event 1"):
            shop.verify()


class Account:
    """Has no ``__eq__``."""

    def __init__(self, cents):
        self.cents = cents


def test_objects_without_equality_are_compared_by_their_attributes(path):
    def apply(accounts, event):
        if event == b"refused":
            raise ValueError
        accounts.append(Account(len(event)))

    with logged() as messages, wal.StateMachine(path, apply, [], state_codec=pickle) as bank:
        bank.update(b"1")
        bank.update(b"22")
        with pytest.raises(ValueError):
            bank.update(b"refused")
        bank.verify()
        bank.state[1].cents = 5
        with pytest.raises(wal.WALError, match=r"list\[1\].cents would be read back as"):
            bank.verify()
    assert not messages


class Slotted:
    __slots__ = ("cents",)

    def __init__(self, cents):
        self.cents = cents


@dataclass(eq=False)
class Member:
    cents: int
    club: object = None


def with_references(make, cents):
    """Return a set whose members refer to it, and to their neighbors."""
    members, club = [make(each) for each in cents], SimpleNamespace()
    for member, neighbor in zip(members, members[1:] + members[:1], strict=True):
        member.club = club, {neighbor}
    club.members = {*members}
    return club


HOLDERS = {
    "set": lambda cents: {*map(Account, cents)},
    "frozenset": lambda cents: frozenset(map(Slotted, cents)),
    "mixed set": lambda cents: {"text", Decimal(1), *((1, Account(each)) for each in cents)},
    "set of sets": lambda cents: {frozenset([Member(each), 0, 8]) for each in cents},
    "keys": lambda cents: dict.fromkeys(map(Account, cents), 1),
    "namespace": lambda cents: SimpleNamespace(accounts=[*map(Account, cents)]),
    "cycles": lambda cents: with_references(Account, cents),
    "cycles of dataclasses": lambda cents: with_references(Member, cents),
}


@pytest.mark.parametrize("hold", HOLDERS.values(), ids=HOLDERS)
def test_objects_without_equality_differ_only_if_their_attributes_do(memory, hold):
    def apply(state, event):
        state["held"] = hold([1, 1, 2, 3, 3, 4])

    with logged() as messages, wal.StateMachine(memory, apply, {}, state_codec=pickle) as machine:
        machine.update(b"")
        machine.verify()
        machine.snapshot()
        machine.verify()
        for cents in [1, 1, 2, 3, 3, 5], [1, 2, 2, 3, 3, 4], [1, 1, 2, 3, 3], [1, 1, 2, 3, 3, 4, 4]:
            machine.state["held"] = hold(cents)
            with pytest.raises(wal.WALError, match=r"another state: dict\['held'\]"):
                machine.verify()
    assert not messages


class Forgetful(SimpleNamespace):
    def __reduce__(self):
        return Forgetful, ()


class Amount(Decimal):
    pass


@pytest.mark.parametrize("make", [lambda number: Forgetful(number=number), Amount])
def test_unequal_objects_differ_wherever_they_keep_their_value(memory, make):
    with wal.StateMachine(memory, nothing, [make(1)], state_codec=pickle) as machine:
        machine.state[0] = make(2)
        with pytest.raises(wal.WALError, match="another state"):
            machine.verify()


class Counted(Account):
    compared = 0

    def __getstate__(self):
        Counted.compared += 1
        return vars(self)


@pytest.mark.parametrize(("make", "is_told_apart"), [(lambda n: UUID(int=n), True), (lambda n: [n], False)])
def test_pairing_the_members_of_a_large_set_does_not_take_quadratic_time(memory, monkeypatch, make, is_told_apart):
    monkeypatch.setattr("wal._machine.state.differences.MAX_MISMATCHES", 100)
    monkeypatch.setattr(Counted, "compared", 0)

    def apply(state, event):
        state["members"] = {Counted(make(number)) for number in range(500)}

    with logged() as messages, wal.StateMachine(memory, apply, {}, state_codec=pickle) as machine:
        machine.update(b"")
        assert Counted.compared < 10 * 500
        if is_told_apart:
            machine.verify()
    assert not messages


def test_a_difference_in_the_extra_fields_of_a_model_is_found(memory):
    class Open(pydantic.BaseModel, extra="allow"):
        pass

    with pytest.raises(wal.WALError, match="stray"), wal.StateMachine(memory, nothing, Open()) as machine:
        machine.state.stray = 1
        machine.verify()


def test_a_state_with_a_cycle_is_compared_by_its_encoding(path):
    def apply(ring, event):
        ring += ring, 0

    with wal.StateMachine(path, apply, [], state_codec=pickle) as machine, logged() as messages:
        machine.update(b"")
        machine.verify()
        machine.state[1] = 1
        with pytest.raises(wal.WALError, match="would be encoded differently"):
            machine.verify()
    assert not messages


@pytest.mark.parametrize("snapshot_every", [1, 10])
@pytest.mark.parametrize("value", [{7: 1}, (1, 2), [{"deep": {None: 1}}]])
def test_a_codec_that_changes_the_state_is_logged_and_still_used(path, value, snapshot_every, caplog):
    def apply(state, event):
        state["value"] = value

    with wal.StateMachine(path, apply, {}, state_codec=json, snapshot_every=snapshot_every) as machine:
        machine.transact(lambda tx: [tx.update(b""), tx.update(b"")])  # passes over event 1
        assert [record.wal_event for record in caplog.records] == ["snapshot_differs"]
        assert "dict[...]" in caplog.text
        machine.snapshot()
        with pytest.raises(wal.WALError, match="another state"):
            machine.verify()
    with wal.StateMachine(path, nothing, {}, state_codec=json) as machine:
        assert machine.state == json.loads(json.dumps({"value": value}))


@pytest.mark.parametrize("value", [Counter("ab"), math.nan, [1, "a", None]])
def test_a_codec_that_brings_the_state_back_equal_is_not_logged(path, value):
    with wal.StateMachine(path, lambda state, _: state.update(value=value), {}, state_codec=json) as machine:
        with logged() as messages:
            machine.update(b"")
    assert not messages


def test_a_transaction_that_passes_over_an_early_check_gets_it(shops):
    def apply(shop, event):
        careless(shop, event)
        shop.balances["tuple"] = (1, 2)

    with shops(apply) as shop, logged() as messages:
        shop.transact(place, 1, 1, 1)
    assert "cannot save a snapshot" in messages[0]


def test_a_rebuild_exposes_what_a_snapshot_has_made_permanent(shops, unwatched):
    with shops() as shop:
        shop.verify(rebuild=True)
        shop.update(order())
        shop.verify(rebuild=True)
        shop.state.orders = 7
        shop.snapshot()
        shop.verify()
        with pytest.raises(wal.WALError, match=r"a replay of all events would give another state: Shop\.orders"):
            shop.verify(rebuild=True)


def test_a_rebuild_says_that_events_were_removed(shops, small_segments):
    with shops(keep_events=False) as shop:
        for _ in range(8):
            shop.update(order(1, "ada" * 1000))
            shop.snapshot()
        shop.verify()
        with pytest.raises(wal.CompactedError, match="old events were removed"):
            shop.verify(rebuild=True)


@dataclass
class Meter:
    level: float = 0.0


@pytest.mark.parametrize(
    ("initial", "apply", "options"),
    [(Meter(), lambda meter, _: Meter(1), {}), ({}, lambda state, _: state.update(pair=(1, 2)), {"state_codec": json})],
)
def test_what_a_snapshot_converts_is_no_difference_from_a_rebuild(memory, initial, apply, options):
    with wal.StateMachine(memory, apply, initial, **options) as machine:
        machine.update(b"")
        machine.snapshot()
    with wal.StateMachine(memory, apply, initial, **options) as machine:
        machine.verify(rebuild=True)
