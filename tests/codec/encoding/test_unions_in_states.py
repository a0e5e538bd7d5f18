"""Unions of classes in the state of a machine with the default codec."""

import asyncio
import math
from copy import deepcopy
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime
from typing import Any
from zoneinfo import ZoneInfo

import msgspec
import pytest

import wal
import wal.aio
from codec.encoding.test_unions import PLACES, STEPS, Called, Cents, Dollars, Number, Returned, Step, to_cents


def arguments(kind, held, initial=None):
    """Each event puts a copy of ``held`` into the state."""
    state = make_dataclass("State", [("held", kind | None, field(default=initial))])
    return lambda state, event: setattr(state, "held", deepcopy(held)), state()


def save(place, kind, held):
    with wal.StateMachine(place, *arguments(kind, held)) as machine:
        machine.update(b"")
        machine.snapshot()
        machine.verify()


def load(place, kind, **options):
    """A replay would give another value than the snapshot has."""
    with wal.StateMachine(place, *arguments(kind, "replayed"), **options) as machine:
        return machine.state.held


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("kind", "held"), PLACES, ids=[str(kind) for kind, _ in PLACES])
def test_a_snapshot_keeps_a_union_at_any_depth(memory, kind, held):
    save(memory, kind, held)
    back = load(memory, kind)
    assert (type(back), back) == (type(held), held)


def test_a_snapshot_keeps_a_union_in_asyncio(backend):
    async def main():
        async with await wal.aio.StateMachine(backend(), *arguments(list[Step], STEPS)) as machine:
            await machine.update(b"")
            await machine.snapshot()

    asyncio.run(main())
    assert load(backend(), list[Step]) == STEPS


@dataclass
class Offer:
    limit: float | None = None
    price: float = 0
    at: datetime | None = None
    data: bytes = b""
    counts: dict[int, int] = field(default_factory=dict)
    extra: Any = None


def test_a_member_keeps_what_json_stores_as_text(memory):
    offers = [Offer(at=datetime(2020, 1, 1, tzinfo=UTC), data=b"\xff", counts={1: 2}) for _ in range(3)]
    save(memory, list[Offer | Called], offers)
    assert load(memory, list[Offer | Called]) == offers


def test_a_member_that_forbids_unknown_fields_may_have_a_droppable_one(memory):
    strict = msgspec.defstruct("Strict", [("note", str)], forbid_unknown_fields=True)
    wal.stored_as("Strict", droppable=["note"])(strict)
    save(memory, strict | Called, strict("urgent"))
    assert load(memory, strict | Called) == strict("urgent")


@pytest.mark.parametrize(
    ("member", "advice"),
    [
        (Offer(limit=math.inf), r"State.held\[...\].limit is inf or nan, .* JSON. Use None in its place"),
        (Offer(price=-math.inf), r"State.held\[...\].price is inf or nan"),
        (Offer(extra={"secret": math.nan}), r"State.held\[...\].extra\[...\] is inf or nan"),
        (Offer(extra=b"secret"), "is in a union, so it is stored as JSON, .*Offer.extra would be read back changed"),
        (Offer(extra=2**70 + 1), "Store it as a Decimal or as a string"),
        (Offer(at=datetime(2020, 1, 1, tzinfo=ZoneInfo("Europe/Berlin"))), "UTC"),
        (Number(1), "is a Number, which its union lacks. Add that class"),
    ],
)
def test_a_member_that_cannot_be_stored_is_explained(memory, member, advice):
    with pytest.raises(wal.RecordTypeError, match=advice) as raised:
        save(memory, list[Offer | Called], [Called("a"), member])
    assert "secret" not in str(raised.value)


def test_a_member_that_is_referenced_twice_is_refused(memory):
    with pytest.raises(wal.RecordTypeError, match="referenced twice"):
        save(memory, list[Offer | Called], [Offer()] * 2)


def test_a_member_that_cannot_work_is_refused_on_opening(memory):
    with pytest.raises(wal.RecordTypeError, match="two classes have the name Called"):
        load(memory, list[Called | make_dataclass("Called", [("step", Step)])])


def test_a_member_has_its_own_upgrade_without_a_new_version(memory):
    save(memory, list[Dollars | Called], [Dollars(5), Called("a")])
    assert load(memory, list[Cents | Returned | Called]) == [Cents(500), Called("a")]


def test_a_member_that_the_machines_upgrade_converts_too_is_refused(memory):
    def convert(name):
        return {0: lambda old: {"held": [{name: to_cents(each["Deposit"])} for each in old["held"]]}}

    save(memory, list[Dollars | Called], [Dollars(5)])
    with pytest.raises(wal.RecordTypeError, match="would convert again"):
        load(memory, list[Cents | Called], version=1, upgrades=convert("Deposit"))
    assert load(memory, list[Cents | Called], version=1, upgrades=convert("Deposit.2")) == [Cents(500)]


def test_the_machines_upgrade_may_pass_members_on(memory):
    save(memory, list[Dollars | Called], [Dollars(5)])
    upgrades = {0: lambda old: {"held": [*old["held"], Called("new")]}}
    assert load(memory, list[Cents | Called], version=1, upgrades=upgrades) == [Cents(500), Called("new")]


def test_a_field_that_a_member_has_gained_warns_and_a_lost_one_is_refused(memory):
    save(memory, list[Dollars | Called], [Dollars(5)])
    with pytest.raises(wal.RecordTypeError, match="has amount, which is no field of Deposit"):
        load(memory, list[make_dataclass("Deposit", []) | Called])
    later = make_dataclass("Deposit", [("amount", int), ("fee", int, 1)])
    with pytest.warns(RuntimeWarning, match="Deposit.fee gets its default"):
        assert load(memory, list[later | Called]) == [later(5, 1)]


def test_a_field_that_the_class_around_a_union_has_lost_is_refused(memory):
    earlier = make_dataclass("Job", [("step", Step), ("note", str)])
    save(memory, earlier, earlier(Called("a"), "urgent"))
    with pytest.raises(wal.RecordTypeError, match=r"Job.note is dropped"):
        load(memory, make_dataclass("Job", [("step", Step)]))


def test_a_change_to_a_member_outside_apply_is_noticed(memory):
    with wal.StateMachine(memory, *arguments(Offer | Called, Offer())) as machine:
        machine.update(b"")
        with pytest.raises(Exception, match="the state was changed without an event"):
            machine.transact(lambda tx: setattr(tx.state.held, "price", 5.0))
        assert machine.state.held == Offer()
