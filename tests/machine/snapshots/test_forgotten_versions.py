"""A state whose classes have changed under the same ``version`` is refused, and one with the same classes never is."""

import random
import warnings
from contextlib import suppress
from dataclasses import dataclass, field, make_dataclass
from typing import Annotated, Literal, NotRequired, TypedDict

import attrs
import msgspec
import pydantic
import pytest

import wal
from support.machines import nothing
from support.random_classes import KINDS, RandomClasses, RandomModels, assert_same
from support.random_unions import RandomUnions
from support.shops import order
from wal._machine.state.default_codec import StateCodec

KEEP = {"version": 1, "upgrades": {0: lambda old: old}}


def holder(annotation, *added):
    return make_dataclass("State", [("content", annotation), *added])


def save(path, state, **options):
    with wal.StateMachine(path, nothing, state, **options) as machine:
        machine.update(1 if options else b"")
        machine.snapshot()


def load(path, initial, **options):
    with wal.StateMachine(path, nothing, initial, **options) as machine:
        return machine.state


def check_refusal(shops, first, second, message):
    """Each release is ``apply`` and the initial state. The second is refused, and leaves the first one its log."""
    with shops(*first, keep_events=False) as owner:
        for _ in range(2):
            owner.update(order(5))
            owner.snapshot()
        with pytest.raises(wal.RecordTypeError, match=f"{message}.*same classes, state_codec= and version="):
            shops.reader(*second)
        if not shops.is_local:
            with pytest.raises(wal.RecordTypeError, match=message):
                shops(*second, keep_events=False)
        owner.update(order(5))
    with pytest.raises(wal.RecordTypeError, match=f"{message}.*Pass a new version=, with upgrades=") as refusal:
        shops(*second, keep_events=False)
    return str(refusal.value)


# ------------------------------------------------------------------------------------------------- added fields


class Patch(pydantic.BaseModel):
    cents: int = 0
    email: str | None = None


@pytest.mark.one_quick_case
def test_a_new_counter_is_refused_before_a_takeover_and_both_ways_out_work(shops):
    def add(state, event):
        state.content.append(Patch(cents=event.cents))

    def count(state, event):
        add(state, event)
        state.orders += 1

    before, after = holder(list[Patch])([]), holder(list[Patch], ("orders", int, 0))([])
    message = check_refusal(shops, (add, before), (count, after), r"State\.orders gets its default")
    advice = message.partition("To keep the default, add ")[2].removesuffix(" to upgrades=")
    kept = shops.stored(count, after, keep_events=False, version=1, upgrades=eval(f"{{{advice}}}"))
    assert [each.model_dump(exclude_unset=True) for each in kept.content] == [{"cents": 5}] * 3
    assert kept.orders == 1  # the event after the snapshot
    if shops.is_local:  # its segment still has all events
        assert shops.stored(count, after, version=2).orders == 3


@pytest.mark.parametrize("source", ["registry", "codec", "member", "inherited"])
def test_a_new_field_of_a_class_that_changes_like_a_record_only_warns(memory, source):
    def release(*added):
        item = make_dataclass("Item", [("name", str), *added])
        fields = [("items", list[item]), ("index", int, wal.NEXT)]
        event = make_dataclass("Event", fields, bases=(wal.JSONRecord, wal.LogEntry))
        options = {"registry": wal.RecordRegistry(entry=event)} if source == "registry" else {"codec": wal.JSON(event)}
        if source == "member":
            other = make_dataclass("Other", [])
            return holder(item | other)(item("a")), b"", {}
        kept = make_dataclass("Kept", [], bases=(item,)) if source == "inherited" else item
        return holder(kept)(kept("a")), event([], wal.NEXT if source == "registry" else 1), options

    state, event, options = release()
    with wal.StateMachine(memory, nothing, state, **options) as machine:
        machine.update(event)
        machine.snapshot()
    state, _, options = release(("size", int, 7))
    with pytest.warns(RuntimeWarning, match="size gets its default"):
        assert load(memory, state, **options) == state
    with pytest.warns(RuntimeWarning, match="size gets its default"):
        wal.StateReader(memory, nothing, state, version=0, **options).close()


def test_a_subclass_of_an_event_needs_a_version_for_a_field_of_its_own(memory):
    item = make_dataclass("Item", [("name", str)])
    before, after = (make_dataclass("Kept", added, bases=(item,)) for added in ([], [("views", int, 0)]))
    save(memory, before("a"), codec=wal.JSON(int, item))
    with pytest.raises(wal.RecordTypeError, match=r"Kept\.views gets its default"):
        load(memory, after("a"), codec=wal.JSON(int, item))


class Sparse(msgspec.Struct, omit_defaults=True, frozen=True):
    size: int = 0
    note: str | msgspec.UnsetType = msgspec.UNSET


class Row(msgspec.Struct, omit_defaults=True, array_like=True):
    size: int = 0
    note: str = ""


class Optional(TypedDict):
    size: NotRequired[int]


@dataclass
class Lazy:
    size: int = field(init=False, default=0)
    name: str = field(init=False, default=None)


@attrs.define
class Unset:
    size: int | msgspec.UnsetType = msgspec.UNSET


class Excluding(pydantic.BaseModel, extra="allow"):
    size: int = pydantic.Field(0, exclude_if=lambda size: not size)
    hidden: int = pydantic.Field(0, exclude=True)
    note: str | pydantic.MISSING = pydantic.MISSING


class OnlySet(pydantic.BaseModel, frozen=True):
    size: int = 0
    note: str = ""

    @pydantic.model_serializer(mode="wrap")
    def serialize(self, inner):
        return {key: item for key, item in inner(self).items() if key in self.model_fields_set}


class Signed(pydantic.BaseModel):
    size: int = 0

    @pydantic.model_serializer(mode="wrap")
    def serialize(self, inner):
        return inner(self) | ({"signature": "ada"} if self.size else {})


class Outer(pydantic.BaseModel):
    parts: frozenset[OnlySet] = frozenset()


SOMETIMES = {
    "omit_defaults": (list[Sparse], [Sparse(), Sparse(1), Sparse(note="a")]),
    "in a set": (set[Sparse], {Sparse(), Sparse(1), Sparse(note="a"), Sparse(2, "b")}),
    "in keys": (dict[Sparse, Sparse], {Sparse(): Sparse(1), Sparse(1): Sparse()}),
    "in an array": (list[Row], [Row(), Row(1), Row(note="a")]),
    "TypedDict": (list[Optional], [{}, {"size": 1}]),
    "init=False": (list[Lazy], [Lazy()]),
    "UNSET": (list[Unset], [Unset(), Unset(1)]),
    "excluded": (list[Excluding], [Excluding(), Excluding(size=1), Excluding(note="a", other=1)]),
    "only what is set": (set[OnlySet], {OnlySet(), OnlySet(size=1), OnlySet(note="a")}),
    "in a model's set": (Outer, Outer(parts={OnlySet(), OnlySet(size=1), OnlySet(note="a")})),
    "an extra key": (list[Signed], [Signed(), Signed(size=1)]),
}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("name", SOMETIMES)
def test_a_field_that_is_stored_only_sometimes_is_not_taken_for_a_new_one(memory, name):
    annotation, content = SOMETIMES[name]
    save(memory, state := holder(annotation)(content))
    assert load(memory, state) == state
    wider = holder(annotation, ("orders", int, 0))(content)
    with pytest.raises(wal.RecordTypeError, match=r"other fields: State\.orders gets its default\. "):
        load(memory, wider)
    assert load(memory, wider, **KEEP) == wider


def test_a_key_that_a_serializer_adds_only_later_is_no_reason_to_refuse(memory):
    class Offer(pydantic.BaseModel):
        size: int = 0

        @pydantic.model_serializer(mode="wrap")
        def serialize(self, inner):
            return inner(self) | ({"expired": True} if is_later else {})

    is_later = False
    save(memory, state := pydantic.create_model("State", offers=list[Offer | Closed])(offers=[Offer()]))
    is_later = True
    with warnings.catch_warnings(action="ignore"):
        assert load(memory, state) == state


@pytest.mark.one_quick_case
@pytest.mark.filterwarnings("ignore::RuntimeWarning")
@pytest.mark.parametrize("kind", ["models", "unions", *KINDS])
def test_a_random_state_opens_with_its_own_classes_and_after_the_advice(kind, effort):
    opened, receipt = 0, wal.stored_as("Receipt")(make_dataclass("Receipt", []))
    for seed in range(effort(quick=10, full=30, deep=200)):
        rng, store = random.Random(f"same {kind} {seed}"), wal.stores.MemoryStore()
        state, listed = None, [("receipt", receipt | None, None)] * (seed % 2)  # for a list of classes
        with suppress(TypeError, NameError, pydantic.PydanticUserError):  # includes RecordTypeError
            if kind == "models":
                record = RandomModels(rng).model(2)
            else:
                record = (
                    RandomUnions(rng).record("attrs", 2) if kind == "unions" else RandomClasses(rng).record(kind, 2)
                )
            codec = StateCodec(made := holder(record.annotation, *listed)(record.make()))
            codec.encode(codec.decode(codec.encode(made)))
            state = made
        if state is not None:
            save(store, state)
            wider = holder(record.annotation, *listed, ("orders", int, 0))(state.content)
            assert_same(load(store, state).content, load(store, wider, **KEEP).content, is_state=True)
            opened += 1
    assert opened >= 3


# ---------------------------------------------------------------------------------------------- renamed classes


def to_cents(old):
    return {**old, "amount": old["amount"] * 100}


DOLLARS, CENTS = wal.stored_as("Paid"), wal.stored_as("Paid.2", upgrades={"Paid": to_cents})


class Closed(pydantic.BaseModel):
    kind: Literal["closed"] = "closed"


def paid_model(declare):
    fields = {"kind": (Literal["paid"], "paid"), "amount": (int, ...)}
    return declare(pydantic.create_model("Paid", __config__={"frozen": True}, **fields))


@pytest.mark.one_quick_case
def test_a_renamed_member_of_a_pydantic_union_is_refused_before_a_takeover_and_both_ways_out_work(shops):
    def release(declare, factor):
        paid = paid_model(declare)
        outbox = list[Annotated[paid | Closed, pydantic.Field(discriminator="kind")]]
        state = pydantic.create_model("Shop", __config__={"extra": "forbid"}, outbox=(outbox, []))
        return lambda shop, event: shop.outbox.append(paid(amount=event.cents * factor)), state()

    check_refusal(shops, release(DOLLARS, 1), second := release(CENTS, 100), r"holds Paid in place of Paid\.2")
    upgrades = {0: lambda old: {**old, "outbox": [*map(to_cents, old["outbox"])]}}
    for options in [{"version": 1, "upgrades": upgrades}, {"version": 2}][: 1 + shops.is_local]:
        assert [each.amount for each in shops.stored(*second, keep_events=False, **options).outbox] == [500] * 3


def in_extras(paid):
    body = {"__annotations__": {"__pydantic_extra__": dict[str, paid]}, "model_config": {"extra": "allow"}}
    return type("State", (pydantic.BaseModel,), body)(first=paid(kind="paid", amount=5))


def in_tagged_union(declare):
    paid, closed = (msgspec.defstruct(name, [("amount", int)], tag=True) for name in ("Paid", "Closed"))
    return holder(list[declare(paid) | closed])([paid(5)])


def in_root_model(paid):
    root = pydantic.RootModel[dict[str, paid]]
    return holder(root)(root({"a": paid(amount=5)}))


PLACES = {
    "field": lambda declare: holder(paid := paid_model(declare))(paid(amount=5)),
    "key": lambda declare: holder(dict[paid := paid_model(declare), int])({paid(amount=5): 1}),
    "set": lambda declare: holder(set[paid := paid_model(declare)])({paid(amount=5)}),
    "extras": lambda declare: in_extras(paid_model(declare)),
    "nested RootModel": lambda declare: in_root_model(paid_model(declare)),
    "tagged Structs": in_tagged_union,
}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("place", PLACES)
def test_a_renamed_class_is_refused_anywhere_unless_its_upgrade_is_dict(memory, place):
    save(memory, state := PLACES[place](DOLLARS))
    assert load(memory, state) == state
    with pytest.raises(wal.RecordTypeError, match=r"holds Paid in place of Paid\.2"):
        load(memory, PLACES[place](CENTS))
    state = PLACES[place](wal.stored_as("Paid.2", upgrades={"Paid": dict}))
    assert load(memory, state) == state


def test_a_rollback_of_a_nested_class_is_refused(memory):
    save(memory, PLACES["field"](CENTS))
    with pytest.raises(wal.RecordTypeError, match=r"holds Paid\.2 in place of Paid,"):
        load(memory, PLACES["field"](lambda cls: cls))


def test_a_renamed_class_opens_if_its_only_objects_are_named_members(memory):
    def release(declare, amount):
        paid = paid_model(declare)
        return holder(list[paid], ("last", paid | make_dataclass("Other", [])))([], paid(amount=amount))

    save(memory, release(DOLLARS, 5))
    assert load(memory, state := release(CENTS, 500)) == state
