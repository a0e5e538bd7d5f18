"""A snapshot's fields are compared with the class everywhere, and an unchanged class shows no difference."""

import random
import sys
from collections import deque
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime
from functools import cached_property
from typing import Annotated, Any, Literal, NamedTuple, TypedDict

import attr
import msgspec
import pydantic
import pytest

import wal
from wal._machine.state import default_codec as state_codec
from wal._machine.state.default_codec import StateCodec


@dataclass(frozen=True)
class Tag:
    name: str = ""
    weight: float = 0


@dataclass
class Job:
    tags: set[str] = field(default_factory=set)
    attempts: int = field(default=0, init=False)
    price: float = 0
    note: str | msgspec.UnsetType = msgspec.UNSET
    due: datetime | None = None


@dataclass(init=False)
class Handmade:
    level: int = 1

    def __init__(self):
        pass


@dataclass
class Node:
    children: list["Node"] = field(default_factory=list)
    tag: Tag | None = None


class Sparse(msgspec.Struct, omit_defaults=True, frozen=True, tag=True):
    letter: str = "a"
    number: float = 0
    words: str = "some words"


class Row(msgspec.Struct, omit_defaults=True, frozen=True, tag=True, array_like=True):
    first: int = 0
    data: tuple[int, ...] = ()


class Other(msgspec.Struct, frozen=True, tag=True):
    size: float = 0


class Options(TypedDict, total=False):
    color: str
    tag: Tag


@attr.s
class Classic:
    count = attr.ib(default=0)
    tags = attr.ib(factory=list, type=list[Tag])

    @cached_property
    def double(self):
        return 2 * self.count


class Cat(pydantic.BaseModel, frozen=True):
    kind: Literal["cat"] = "cat"
    lives: float = 9


class Dog(pydantic.BaseModel, frozen=True):
    kind: Literal["dog"] = "dog"
    name: str = pydantic.Field("", alias="dogName")


class Home(pydantic.BaseModel, extra="allow"):
    cats: dict[int, Cat] = {}
    rooms: set[str] = set()


class Zoo(pydantic.BaseModel):
    pets: frozenset[Cat | Dog] = frozenset()


class Named(pydantic.BaseModel):
    name: str


def holder(hint, value):
    return make_dataclass("State", [("value", hint)])(value)


def cached(instance):
    assert instance.double == 2
    return instance


NUMBERS = random.Random(1).sample(range(10**6), 50)

PROBED = {
    "init=False": lambda: holder(list[Job], [Job({*map(str, NUMBERS)}, 1), Job(note="x", due=datetime.now(UTC))]),
    "own __init__": lambda: holder(Handmade, Handmade()),
    "keys": lambda: holder(dict[tuple[int, Tag], frozenset[Tag]], {(1, Tag()): frozenset(Tag("", n) for n in NUMBERS)}),
    "recursive": lambda: Node([Node([Node(tag=Tag())])]),
    "omitted": lambda: holder(list[Sparse], [Sparse(), Sparse(number=0.0, words=" ".join(["some", "words"]))]),
    "array": lambda: holder(list[Row], [Row(), Row(1), Row(0, (1,))]),
    "union": lambda: holder(
        set[Sparse | Other], {cls(n) for n in NUMBERS for cls in (Other, lambda n: Sparse("a", n))}
    ),
    "typed dict": lambda: holder(list[Options], [{}, {"tag": Tag(), "color": "red"}]),
    "attr.ib": lambda: holder(dict[str, Classic], {"a": Classic(1, [Tag()])}),
    "model": lambda: Home(cats={2: Cat(), 1: Cat(lives=1)}, rooms={*map(str, NUMBERS)}, garden=True),
    "root model": lambda: pydantic.RootModel[dict[str, Cat]]({"a": Cat(lives=1, kind="cat")}),
    "untyped": lambda: {"a": [1, {"b": 2}]},
}
WALKED = {
    "cached property": lambda: cached(Classic(1)),
    "models in a union": lambda: Zoo(
        pets={each for n in NUMBERS for each in (Cat(kind="cat", lives=n), Dog(kind="dog", dogName=str(n)))}
    ),
}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("may_probe", [True, False])
@pytest.mark.parametrize("name", [*PROBED, *WALKED])
def test_an_unchanged_class_has_no_other_fields(name, may_probe, monkeypatch):
    state = (PROBED | WALKED)[name]()
    codec = StateCodec(state)
    data = codec.encode(state)
    if not may_probe:
        monkeypatch.setattr(state_codec, "has_same_fields", lambda *_: False)
    assert codec.load(data) == (state, [])


@pytest.mark.parametrize("name", PROBED)
def test_an_unchanged_class_is_not_encoded_again(name):
    state = PROBED[name]()
    assert state_codec.has_same_fields(StateCodec(state).encode(state), StateCodec(state)._shape)


def test_loading_and_decoding_do_not_visit_each_object_in_python():
    state = holder(dict[int, Job], {number: Job() for number in range(3000)})
    data, events = (codec := StateCodec(state)).encode(state), []
    previous = sys.getprofile()
    sys.setprofile(lambda frame, event, argument: events.append(event))
    try:
        results = codec.load(data), codec.decode(data)
    finally:
        sys.setprofile(previous)
    assert results == ((state, []), state)
    assert events.count("call") < 3000


def test_a_field_that_is_no_argument_does_not_follow_a_later_default():
    later = make_dataclass("Job", [("attempts", int, field(default=5, init=False))])
    assert StateCodec(later()).decode(StateCodec(Job()).encode(Job())).attempts == 0


def recursive(item):
    tree = make_dataclass("Tree", [("children", Any), ("item", item | None, None)])
    tree.__annotations__["children"] = list[tree]
    return tree([tree([]), tree([tree([], item())])])


def in_set(item):
    box = make_dataclass("Box", [("number", int), ("item", item | None, None)], frozen=True)
    return holder(set[box], {box(n) for n in NUMBERS} | {box(-1, item())})


def in_model(hint, value):
    return pydantic.create_model("Model", value=(hint, ...))(value=value)


PLACES = {
    "one of many": lambda item: holder(list[item | None], [None] * 100 + [item()] + [None] * 100),
    "deep in a tree": recursive,
    "set": in_set,
    "key": lambda item: holder(dict[tuple[int, item], int], {(1, item()): 1}),
    "annotated": lambda item: holder(Annotated[tuple[item, ...], "note"], (item(),)),
    "named tuple": lambda item: NamedTuple("Pair", [("number", int), ("item", item)])(1, item()),
    "typed dict": lambda item: holder(TypedDict("Typed", {"item": item}), {"item": item()}),
    "array": lambda item: msgspec.defstruct("Row", [("item", item)], array_like=True, tag=True)(item()),
    "union in a model": lambda item: in_model(list[Named | item], [Named(name="a"), item()]),
    "deque": lambda item: in_model(deque[item], deque([item()])),
    "root dict": lambda item: pydantic.RootModel[dict[str, item]]({"a": item()}),
    "root list": lambda item: pydantic.RootModel[list[item]]([item(), item()]),
}


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (["id", "new"], ["Item.new gets its default", "Item.old is dropped"]),
        (["id", "old", "new"], ["Item.new gets its default"]),
        (["id"], ["Item.old is dropped"]),
        ([], ["Item.id is dropped", "Item.old is dropped"]),
    ],
)
@pytest.mark.slow(everywhere=True)
def test_a_changed_class_is_noticed_wherever_it_is(place, names, expected):
    classes = (
        make_dataclass("Item", [(name, int, 0) for name in each], frozen=True) for each in (["id", "old"], names)
    )
    before, after = map(PLACES[place], classes)
    data, codec = StateCodec(before).encode(before), StateCodec(after)
    state, changes = codec.load(data)
    assert (state, changes) == (after, expected)
    for each in state, codec.decode(data):
        assert codec.load(codec.encode(each)) == (after, [])


def test_an_added_field_that_is_no_argument_is_noticed():
    wider = make_dataclass(
        "Tag", [("name", str, ""), ("weight", float, 0), ("uses", int, field(default=0, init=False))]
    )
    assert StateCodec(wider()).load(StateCodec(Tag()).encode(Tag()))[1] == ["Tag.uses gets its default"]


def test_a_renamed_key_of_a_typed_dict_is_noticed():
    data = msgspec.msgpack.encode({"value": {"colour": "red"}})
    assert StateCodec(holder(Options, {})).load(data)[1] == ["a key is dropped from a dict or a TypedDict"]


def test_a_field_that_is_read_by_its_alias_is_not_reported_as_dropped():
    assert StateCodec(Dog()).load(msgspec.msgpack.encode({"kind": "dog", "dogName": "Rex"})) == (Dog(dogName="Rex"), [])


def test_instances_do_not_share_the_default_of_an_added_field():
    limits = make_dataclass("Limits", [("daily", int, 1)], unsafe_hash=True)
    account = make_dataclass("Account", [("limits", limits, limits())])
    codec = StateCodec(holder(list[account], []))
    first, second = codec.decode(msgspec.msgpack.encode({"value": [{}, {}]})).value
    assert vars(first) == {"limits": limits()} and first.limits is not second.limits


def test_a_classic_attrs_class_is_left_as_it_was():
    cls = attr.make_class("Counter", {"count": attr.ib(default=0, converter=int)})
    annotations, state = dict(cls.__annotations__), holder(list[cls], [cls(1)])
    codec = StateCodec(state)
    assert codec.decode(codec.encode(state)) == codec.convert({"value": [{"count": 1}]}) == state
    assert cls.__annotations__ == annotations


def test_a_cycle_or_an_object_at_two_depths_is_refused():
    codec, leaf = StateCodec(Node()), Node()
    with pytest.raises(wal.RecordTypeError, match="referenced twice"):
        codec.encode(Node([leaf, Node([leaf])]))
    leaf.children += [leaf, leaf]
    with pytest.raises(wal.RecordTypeError, match="cannot be stored"):
        codec.encode(leaf)


@pytest.mark.parametrize("slots", [False, True])
@pytest.mark.parametrize("default", [None, "small.yaml"])
def test_a_field_named_model_config_means_nothing_outside_pydantic(slots, default):
    cls = make_dataclass("Run", [("model_config", str | None, default)], slots=slots)
    codec = StateCodec(cls())
    data = codec.encode(cls("large.yaml"))
    assert codec.load(data) == (cls("large.yaml"), [])
    assert state_codec.has_same_fields(data, codec._shape)
