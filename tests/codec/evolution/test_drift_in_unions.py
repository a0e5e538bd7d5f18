"""In any union of containers and classes, a record is refused exactly if decoding would lose one of its keys."""

import json
import random
import warnings
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import make_dataclass
from datetime import date
from typing import Annotated, Any, Generic, NotRequired, TypeAliasType, TypedDict, TypeVar, Union

import msgspec
import pydantic
import pytest

import wal
from codec.evolution.test_drift import attrs_class, model, objects_in, plain, read, refusal, stored

T = TypeVar("T")
Box = make_dataclass("Box", [("content", T)], bases=(Generic[T],))
Many = TypeAliasType("Many", T | list[T], type_params=(T,))
Item = model("Item", name=(str, ...))


class Typed(TypedDict):
    name: str


class WithDefault(TypedDict):
    name: str
    size: NotRequired[Annotated[int, pydantic.Field(default=0)]]


class Frozen(pydantic.BaseModel, frozen=True):
    name: str


class Noted(Frozen, frozen=True):
    note: int


class RandomUnions:
    """Makes a type, and a function that returns JSON for it. There are few keys, so classes resemble each other."""

    def __init__(self, rng):
        self.rng, self.count = rng, 0

    def any(self, depth):
        if depth <= 0:
            return self.rng.choice([(int, lambda: 1), (str, lambda: "a"), (Any, lambda: {"a": [{"b": 1}]})])
        return self.rng.choice([self.union, self.container, self.container, self.cls, self.cls])(depth - 1)

    def union(self, depth):
        make = self.rng.choice([self.container, self.cls, self.any])
        members = [make(self.rng.randint(min(depth, 1), depth)) for _ in range(self.rng.randint(2, 3))]
        kind = Union[*(kind for kind, _ in members)]
        return self.rng.choice([kind, TypeAliasType(self.name(), kind)]), lambda: self.rng.choice(members)[1]()

    def container(self, depth):
        (item, make), (other, make_other) = self.any(depth), self.any(depth - 1)
        return self.rng.choice(
            [
                *((kind[item], lambda: [make(), make()]) for kind in (list, list, Sequence, deque)),
                *((kind[str, item], lambda: {"a": make(), "b": make()}) for kind in (dict, Mapping)),
                (tuple[item, other], lambda: [make(), make_other()]),
                (tuple[other, item], lambda: [make_other(), make()]),
                (Box[item], lambda: {"content": make()}),
                (pydantic.RootModel[list[item]], lambda: [make()]),
            ]
        )

    def cls(self, depth):
        fields = {key: self.any(depth - number) for number, key in enumerate(self.rng.sample("abc", 2))}
        kinds, define = {key: kind for key, (kind, _) in fields.items()}, self.rng.choice([model, plain, None, None])
        cls = (
            define(self.name(), **{k: (v, ...) for k, v in kinds.items()}) if define else TypedDict(self.name(), kinds)
        )
        return cls, lambda: {key: make() for key, (_, make) in reversed(fields.items())}

    def name(self):
        self.count += 1
        return f"Class{self.count}"


@pytest.mark.slow(everywhere=True)
def test_a_key_in_a_random_union_is_refused_exactly_if_it_would_be_lost(effort):
    verdicts = []
    for seed in range(effort(quick=150, full=3000, deep=30000)):
        rng = random.Random(seed)
        kind, make = RandomUnions(rng).union(3)
        cls = model("Order", items=(kind, ...))
        codec, body = wal.JSON(cls), json.dumps({"items": make()})
        for number in range(1, len(objects := objects_in(json.loads(body))), len(objects) // 6 + 1):
            changed = objects_in(parsed := json.loads(body))[number]
            changed[rng.choice([key for key in "abcd" if key not in changed])] = rng.choice([1, *changed.values()])
            try:
                value = cls.model_validate_json(json.dumps(parsed))
            except pydantic.ValidationError:
                continue
            kept = json.loads(json.dumps(value, default=as_plain))
            try:
                codec.decode(b'{"Order":%b }' % json.dumps(parsed, separators=(",", ":")).encode())
            except wal.RecordTypeError as error:
                assert kept != parsed and "which is no field of" in str(error), (seed, number)
            else:
                assert kept == parsed, (seed, number)
            verdicts.append(kept == parsed)
    assert min(verdicts.count(True), verdicts.count(False)) > 50


def as_plain(value):
    """pydantic's own serializer must also guess the member of a union."""
    if isinstance(value, pydantic.RootModel):
        return value.root
    return list(value) if isinstance(value, deque) else {k: v for k, v in vars(value).items() if k != "__orig_class__"}


def order(kind, items):
    return model("Order", items=(kind, ...)), b'{"Order":{"items":%b} }' % items


@pytest.mark.one_quick_case
@pytest.mark.parametrize("is_reversed", [False, True])
@pytest.mark.parametrize(
    ("other", "holder", "around"),
    [
        (list[Item], list[list[Item]], b"[[%b]]"),
        (list[list[Item]], list[Item], b"[%b]"),
        (dict[str, list[Item]], dict[str, Item], b'{"a":%b}'),
        (tuple[str, Item], tuple[Item, str], b'[%b,"a"]'),
        (list[str], list[Typed], b"[%b]"),
        (list[str], Sequence[Item], b"[%b]"),
        (deque[str], deque[Item], b"[%b]"),
        (Box[int], Box[list[Typed]], b'{"content":[%b]}'),
        (dict[str, Typed], TypedDict("Line", {"a": Typed, "b": int}), b'{"b":1,"a":%b}'),
        (list[int], Annotated[list[Typed], pydantic.AfterValidator(tuple)], b"[%b]"),
        (Annotated[list[int], pydantic.BeforeValidator(lambda items: [None] * len(items))], list[Item], b"[%b]"),
        (list[dict[str, int]], list[WithDefault], b"[%b]"),
        (frozenset[tuple[int, Noted, int]], frozenset[tuple[int, Frozen]], b"[[1,%b]]"),
        (int, Many[Typed], b"[%b]"),
        (None, Annotated[list[Item], pydantic.BeforeValidator(lambda item: [item])], b"%b"),
    ],
)
def test_an_unknown_key_is_found_whichever_member_comes_first(other, holder, around, is_reversed):
    cls, data = order(holder | other if is_reversed else other | holder, around)
    read(cls, data % b'{"name":"lamp"}')
    assert "has note, which is no field of " in refusal(cls, data % b'{"name":"lamp","note":1}')


def test_a_typed_dict_that_has_lost_its_only_field_is_refused():
    assert "has note, " in refusal(*order(TypedDict("Empty", {}), b'{"note":1}'))


def test_a_typed_dict_in_a_union_may_declare_a_key_droppable():
    lenient = wal.stored_as("Lenient", droppable=["note"])(TypedDict("Lenient", {"size": int}))
    assert read(*order(list[Typed] | list[lenient], b'[{"size":1,"note":1}]')).items == [{"size": 1}]


def test_a_validator_of_one_member_may_rename_a_key():
    rename = pydantic.BeforeValidator(lambda items: [{"name": each["title"]} for each in items])
    kind = list[int] | Annotated[list[Item], rename]
    assert read(*order(kind, b'[{"title":"lamp"}]')).items == [Item(name="lamp")]


def test_a_dict_whose_validator_removes_keys_is_not_taken_for_a_typed_dict():
    nonzero = pydantic.AfterValidator(lambda counts: {key: count for key, count in counts.items() if count})
    assert read(*order(Annotated[dict[str, int], nonzero] | Typed, b'{"alice":0}')).items == {}


@pytest.mark.parametrize(
    "kind", [Item | model("Size", size=(int, ...), unit=(str, "cm")), Typed | TypedDict("Size", {"size": int})]
)
@pytest.mark.parametrize("change", [lambda items: items[::-1], lambda items: items[1:]])
def test_a_validator_may_reorder_or_remove_the_items_of_a_union(kind, change):
    cls, data = order(Annotated[list[kind], pydantic.AfterValidator(change)], b'[{"size":1},{"name":"lamp"}]')
    assert dict(read(cls, data).items[0]) == {"name": "lamp"}


@pytest.mark.parametrize("change", [lambda items: items[::-1], lambda items: items[1:]])
@pytest.mark.parametrize("size", [(int, ...), (int, 0)])
def test_a_field_validator_may_move_an_item_that_has_more_fields_than_the_other(change, size):
    class Order(pydantic.BaseModel):
        items: list[Item | model("Sized", name=(str, ...), size=size)]
        _change = pydantic.field_validator("items")(change)

    assert read(Order, b'{"Order":{"items":[{"name":"a","size":1},{"name":"b"}]} }').items[0] == Item(name="b")


def test_a_validator_that_only_checks_does_not_hide_a_field_that_a_similar_class_still_has():
    kind = list[Item | model("Numbered", name=(int, ...), note=(int, ...))]
    checked = Annotated[kind, pydantic.AfterValidator(lambda items: items)]
    cls, data = order(checked, b'[{"name":"lamp","note":1},{"name":1,"note":1}]')
    assert "has note, which is no field of Item" in refusal(cls, data)


def test_an_item_of_a_set_may_rename_a_required_field():
    class Renamed(Frozen, frozen=True):
        _rename = pydantic.model_validator(mode="before")(lambda old: {"name": old.get("title") or old["name"]})

    kind = frozenset[Renamed | model("Text", text=(str, ""))]
    assert read(*order(kind, b'[{"title":"lamp"}]')).items == {Renamed(name="lamp")}


def test_a_removed_field_is_found_if_it_makes_the_items_of_a_set_equal():
    other = model("Other", name=(int, ...), note=(int, ...))
    cls, data = order(set[Frozen | other], b'[{"name":"lamp","note":1},{"name":"lamp","note":2}]')
    assert "has note, which is no field of Frozen" in refusal(cls, data)


def test_a_writer_lists_a_droppable_field_behind_a_generic_alias():
    later = model("Order", items=(Many[TypedDict("Typed", {"name": str, "note": int})], ...))
    data = stored(wal.stored_as("Order", droppable=["note"])(later)(items=[{"name": "lamp", "note": 1}]))
    assert read(model("Order", items=(Many[Typed], ...)), data).items == [{"name": "lamp"}]


def test_a_save_does_not_warn_of_a_default_that_it_omits():
    cls = msgspec.defstruct("Job", [("day", date, date.today())], omit_defaults=True)
    assert wal.JSON(cls).encode_many([cls()] * 3) == [stored(cls())] * 3


def test_a_dataclass_that_inherits_from_an_attrs_class_has_its_own_fields_checked():
    cls = plain("Order", bases=(attrs_class("Base"),), items=(Typed, ...))
    data = b'{"Order":{"items":{"name":"lamp","note":1}} }'
    assert "has note, which is no field of Typed" in refusal(cls, data)
    assert read(
        wal.stored_as("Order", droppable=["note"])(plain("Order", bases=cls.__bases__, items=(Typed, ...))), data
    )


def test_a_value_is_not_saved_with_a_key_that_would_be_refused_on_reading():
    class Reply(pydantic.BaseModel):
        text: str

        @pydantic.model_serializer
        def with_request(self):
            return {"text": self.text} | ({"request": self._request} if "_request" in vars(self) else {})

    reply, codec = Reply(text="a"), wal.JSON(Reply)
    assert read(Reply, stored(reply)) == reply
    reply._request = "b"
    with warnings.catch_warnings(action="ignore"):
        for encode, value in (codec.encode, reply), (codec.encode_many, [reply] * 3):
            with pytest.raises(wal.RecordTypeError, match=r"cannot be stored: .* has request, which is no field"):
                encode(value)
