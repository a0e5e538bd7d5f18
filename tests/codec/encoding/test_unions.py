"""Unions of classes outside pydantic, whose members are stored with their names."""

import asyncio
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, make_dataclass
from datetime import date
from typing import Annotated, Any, NamedTuple, TypedDict
from uuid import UUID, uuid4

import attrs
import msgspec
import pydantic
import pytest

import wal
import wal.aio


@dataclass(frozen=True)
class Called:
    call: str


@attrs.frozen
class Returned:
    call: str


class Failed(msgspec.Struct, frozen=True):
    call: str


class Skipped(pydantic.BaseModel, frozen=True):
    call: str
    reason: str = ""


type Step = Called | Returned | Failed | Skipped

STEPS = [Called("a"), Returned("a"), Failed("a"), Skipped(call="a")] * 3


@dataclass
class Ran(wal.JSONRecord, wal.LogEntry):
    step: Step
    index: int = wal.NEXT


@dataclass
class Checkpoint(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    history: list[Step] = field(default_factory=list)


@dataclass
class Box[T]:
    item: T


@attrs.define
class Converting:
    name: str = attrs.field(converter=str.lower)
    steps: list[Step]
    _last: Step | None = None


class Tagged(msgspec.Struct, tag=True, rename="upper"):
    step: Step
    other: Called | Failed | msgspec.UnsetType = msgspec.UNSET


@dataclass
class Number:
    value: int


@dataclass
class Sum:
    terms: list[Number | Sum]


def holder(kind, name="Holder"):
    return make_dataclass(name, [("held", kind)])


def again(value):
    codec = wal.JSON(type(value))
    assert codec.decode_many(codec.encode_many([value] * 3)) == [value] * 3
    return codec.decode(codec.encode(value))


def test_entries_and_markers_keep_the_class_of_each_member(backend):
    registry = wal.RecordRegistry(entry=Ran, snapshot=Checkpoint)
    with wal.open_storage(backend(), registry=registry)[0] as storage:
        storage.save(None, [Ran(each) for each in STEPS])
        storage.save_snap(Checkpoint(1, STEPS))
    storage, recovered = wal.open_storage(backend(), registry=registry)
    storage.close()
    assert recovered.marker.history == STEPS
    assert [entry.step for entry in recovered.entries] == STEPS[1:]
    assert recovered.marker.history[3].model_fields_set == {"call"}


def test_values_keep_the_class_of_each_member_in_asyncio(backend):
    cls = holder(Step)

    async def main():
        async with await wal.aio.open(backend(), codec=wal.JSON(cls)) as log:
            await log.extend([cls(each) for each in STEPS])
            return [value.held async for _, value in log.read()]

    assert asyncio.run(main()) == STEPS


def test_a_member_is_stored_under_its_name():
    assert Checkpoint(1, STEPS[:2]).marshal() == (
        b'{"Checkpoint":{"index":1,"history":[{"Called":{"call":"a"}},{"Returned":{"call":"a"}}]} }'
    )


PLACES = [
    (Step | None, None),
    (Annotated[Step, "a note"], STEPS[1]),
    (list[Step | None], [None, *STEPS]),
    (list[Step] | str, "none"),
    (list[Step] | dict[str, Step], {"a": STEPS[0]}),
    (tuple[Step, ...], (*STEPS,)),
    (tuple[date, Step], (date(2020, 1, 1), STEPS[2])),
    (set[Step], {*STEPS}),
    (frozenset[Step], frozenset(STEPS)),
    (frozendict[str, Step], frozendict(a=STEPS[0])),
    (Sequence[Step], STEPS),
    (Mapping[UUID, list[Step]], {UUID(int=1): STEPS}),
    (list[Box[Step]], [Box(each) for each in STEPS]),
    (Converting, Converting("a", STEPS, STEPS[0])),
    (list[Tagged | Converting], [*map(Tagged, STEPS), Tagged(STEPS[1], STEPS[0]), Converting("a", [])]),
    (Number | Sum, Sum([Number(1), Sum([Sum([]), Number(2)])])),
]


@pytest.mark.parametrize(("kind", "held"), PLACES, ids=[str(kind) for kind, _ in PLACES])
def test_a_union_works_at_any_depth(kind, held):
    back = again(holder(kind)(held)).held
    assert (type(back), back) == (type(held), held)


def test_a_union_of_tagged_structs_keeps_the_form_of_msgspec():
    one, other = (msgspec.defstruct(name, [], tag=True) for name in ("One", "Other"))
    cls = holder(one | other)
    assert wal.JSON(cls).encode(cls(other())) == b'{"Holder":{"held":{"type":"Other"}} }'


def test_a_member_that_is_a_default_and_no_argument_is_stored():
    cls = make_dataclass("Job", [("last", Step, field(init=False, default=Called("a")))])
    assert b"Called" in wal.JSON(cls).encode(cls())


def test_a_limit_on_a_list_of_members_holds():
    cls = holder(Annotated[list[Step], msgspec.Meta(max_length=1)])
    with pytest.raises(wal.RecordTypeError, match="length <= 1"):
        wal.JSON(cls).encode(cls(STEPS))


@pytest.mark.parametrize("held", [None, 5, Number(1), Called(5), {"Called": {"call": "a"}}, [Called("a")]], ids=repr)
def test_what_is_no_valid_member_is_refused(held):
    cls = holder(Step)
    with pytest.raises(wal.RecordTypeError, match="cannot be stored"):
        wal.JSON(cls).encode(cls(held))


def test_a_cycle_through_a_union_is_refused():
    tree = Sum([])
    tree.terms += [tree] * 3
    with pytest.raises(wal.RecordTypeError, match="refers back"):
        wal.JSON(Sum).encode(tree)


class Pair(NamedTuple):
    step: Step


class Keyed(TypedDict):
    step: Step


@pytest.mark.filterwarnings("ignore:.* stores its fields by position")
@pytest.mark.parametrize("kind", [Step | str, Step | list[Step], Keyed, Pair, dict[Step, int]], ids=str)
def test_a_union_that_cannot_have_names_is_refused_with_a_way_out(kind):
    with pytest.raises(wal.RecordTypeError, match="may also allow None, but nothing else"):
        wal.JSON(holder(kind))


def test_two_members_of_one_name_are_refused_at_once():
    with pytest.raises(wal.RecordTypeError, match="two classes have the name Called"):
        wal.JSON(holder(Called | make_dataclass("Called", [])))


def test_a_class_that_msgspec_accepts_is_left_alone():
    cls = msgspec.defstruct("Job", [("steps", deque[Step] | None, None)], tag=True)
    assert wal.JSON(cls).encode(cls()) == b'{"Job":{"type":"Job","steps":null} }'


def test_a_fault_deep_in_a_tree_is_not_decoded_again_at_each_level():
    built = []

    def leaf():
        return make_dataclass("Leaf", [("value", int)], namespace={"__post_init__": lambda self: built.append(1)})

    node = make_dataclass("Node", [("parts", Any)])
    node.__annotations__["parts"] = list[leaf() | node]
    stored = b'{"Node":{"parts":[{"Leaf":{"value":"wrong"}}]}}'
    for _ in range(12):
        stored = b'{"Node":{"parts":[{"Leaf":{"value":1}},{"Node":{"parts":[]}},{"Node":{"parts":[]}},%b]}}' % stored
    with pytest.raises(wal.RecordTypeError, match="Expected `int`"):
        wal.JSON(node).decode(stored)
    assert len(built) == 12


# ------------------------------------------------------------------------------------------------ changed classes

Dollars = make_dataclass("Deposit", [("amount", int)])


def to_cents(old):
    return {"amount": old["amount"] * 100}


Cents = wal.stored_as("Deposit.2", upgrades={"Deposit": to_cents})(make_dataclass("Deposit", [("amount", int)]))


def saved(kind, held):
    return wal.JSON(cls := holder(kind)).encode(cls(held))


def read(data, kind, upgrade=None, **options):
    cls = holder(kind)
    if upgrade or options:
        wal.stored_as("Holder.2" if upgrade else "Holder", upgrades=upgrade and {"Holder": upgrade}, **options)(cls)
    return wal.JSON(cls).decode(data).held


@pytest.fixture(params=[1, 5], ids=["one", "many"])
def deposits(request):
    """Some stored dollars, and what they are in cents."""
    dollars = [Dollars(number + 2) for number in range(request.param)]
    return saved(list[Dollars | Called], dollars), [Cents(each.amount * 100) for each in dollars]


def test_a_member_has_its_own_upgrade(deposits):
    data, cents = deposits
    assert read(data, list[Cents | Called]) == cents
    assert read(data, list[Cents | Called], dict) == cents


def test_a_member_that_the_outer_upgrade_converts_too_is_refused_until_it_is_renamed(deposits):
    def convert(name):
        def upgrade(old):
            for member in old["held"]:
                member[name] = to_cents(member.pop("Deposit"))
            return old

        return upgrade

    data, cents = deposits
    with pytest.raises(wal.RecordTypeError, match=r'would convert again.* return it as \{"Deposit.2": new\}'):
        read(data, list[Cents | Called], convert("Deposit"))
    assert read(data, list[Cents | Called], convert("Deposit.2")) == cents


def test_an_outer_upgrade_may_move_drop_and_add_members(deposits):
    data, cents = deposits
    upgrade = lambda old: {"held": {"all": [*old["held"][:0:-1], Called("new")]}}  # noqa: E731
    assert read(data, dict[str, list[Cents | Called]], upgrade) == {"all": [*cents[:0:-1], Called("new")]}


def test_a_field_that_has_become_a_union_is_refused_until_an_upgrade_wraps_it():
    data = saved(Dollars, Dollars(5))
    with pytest.raises(wal.RecordTypeError, match="let an upgrade of the outer class wrap it"):
        read(data, Cents | Called)
    assert read(data, Cents | Called, lambda old: {"held": {"Deposit": old["held"]}}) == Cents(500)


def test_a_class_that_has_left_the_union_is_refused_until_another_upgrades_it(deposits):
    data, cents = deposits
    with pytest.raises(wal.RecordTypeError, match=r"stored as Deposit. Add that class to the union, or an upgrade"):
        read(data, list[Returned | Called])
    heir = wal.stored_as("Paid", upgrades={"Deposit": to_cents})(make_dataclass("Paid", [("amount", int)]))
    assert read(data, list[heir | Called]) == [heir(each.amount) for each in cents]


def test_a_member_of_a_later_version_is_refused():
    with pytest.raises(wal.RecordTypeError, match=r"stored as Deposit.2, but Deposit has no upgrade from that name"):
        read(saved(Cents | Called, Cents(5)), Dollars | Called)


def test_only_a_member_itself_can_declare_its_field_droppable(deposits):
    data, cents = deposits
    with pytest.raises(wal.RecordTypeError, match=r"^in a union of Holder, .* has amount, .*\"\) on Deposit$"):
        read(data, list[make_dataclass("Deposit", []) | Called], droppable=["amount"])
    empty = wal.stored_as("Deposit", droppable=["amount"])(make_dataclass("Deposit", []))
    assert read(data, list[empty | Called]) == [empty()] * len(cents)


def test_a_member_does_not_take_a_default_that_varies(deposits):
    later = make_dataclass("Deposit", [("amount", int), ("id", UUID, field(default_factory=uuid4))])
    with pytest.raises(wal.RecordTypeError, match=r"lacks Deposit.id"):
        read(deposits[0], list[later | Called])


@pytest.mark.parametrize("count", [1, 5])
def test_the_class_around_a_union_loses_no_field(count):
    earlier = make_dataclass("Job", [("step", Step), ("note", str)])
    datas = wal.JSON(earlier).encode_many([earlier(STEPS[0], "urgent")] * count)
    with pytest.raises(wal.RecordTypeError, match="has note, which is no field of Job"):
        wal.JSON(make_dataclass("Job", [("step", Step)])).decode_many(datas)
    later = make_dataclass("Job", [("step", Step), ("note", str), ("tags", list[str], field(default_factory=list))])
    assert wal.JSON(later).decode_many(datas) == [later(STEPS[0], "urgent")] * count
