"""A class with converters or validators reads back the same, wherever it is nested and whatever its neighbors are."""

import dataclasses
from collections import Counter, OrderedDict
from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from decimal import Decimal
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any, NamedTuple, TypedDict

import attrs
import pydantic
import pytest
from pydantic_core import core_schema

import wal
from support.random_classes import assert_same

pytestmark = pytest.mark.filterwarnings("ignore:.* stores its fields by position")


def to_path(name):
    return name if name is None else Path(name)


@attrs.frozen
class AttrsFile:
    path: Any = attrs.field(converter=to_path)


@pydantic.dataclasses.dataclass(frozen=True)
class PydanticFile:
    path: Annotated[Any, pydantic.AfterValidator(to_path)]


@attrs.frozen(cache_hash=True)
class HashedFile:
    path: str | None


class Note(pydantic.BaseModel):
    text: str = ""


def assert_round_trip(values):
    codec = wal.JSON(type(values[0]))
    datas = [*map(codec.encode, values)]
    assert codec.encode_many(values) == datas
    assert_same(values, codec.decode_many(datas))
    assert_same(values, [*map(codec.decode, datas)])
    return codec.decode_many(datas)


def places(cls):
    pair, typed = NamedTuple("Pair", [("file", cls), ("size", int)]), TypedDict("Typed", {"file": cls})
    inner = dataclasses.make_dataclass("Inner", [("file", cls), ("note", Note)])
    return [
        (cls | None, lambda file: file),
        (list[cls], lambda file: [file]),
        (tuple[int, cls], lambda file: (1, file)),
        (frozenset[cls], lambda file: frozenset([file])),
        (dict[str, list[cls]], lambda file: {"a": [file]}),
        (pair, lambda file: pair(file, 1)),
        (typed, lambda file: {"file": file}),
        (inner, lambda file: inner(file, Note())),
    ]


@pytest.mark.one_quick_case
@pytest.mark.parametrize("cls", [AttrsFile, PydanticFile, HashedFile])
def test_a_type_is_rebuilt_at_any_depth_and_only_in_the_middle_of_a_run(cls):
    files = [cls(None), cls("a/b"), cls(None)]
    assert {*assert_round_trip(files)} == {*files}
    for annotation, wrap in places(cls):
        outer = dataclasses.make_dataclass("Outer", [("inner", annotation)])
        assert_round_trip([outer(wrap(file)) for file in files])


def test_a_nested_instance_can_cache_its_hash():
    outer = dataclasses.make_dataclass("Outer", [("files", list[HashedFile])])
    assert {back.files[0] for back in assert_round_trip([outer([HashedFile("a")])] * 3)} == {HashedFile("a")}


def test_a_hook_sees_the_rebuilt_type():
    @attrs.define
    class Payment:
        amount: Any = attrs.field(converter=lambda amount: amount and Decimal(amount))
        kind: str = attrs.field(init=False)

        def __attrs_post_init__(self):
            self.kind = type(self.amount).__name__

    assert [each.kind for each in assert_round_trip([Payment(None), Payment("1.5"), Payment(None)])][1] == "Decimal"


def test_an_abstract_container_gets_the_class_that_pydantic_chooses():
    @pydantic.dataclasses.dataclass
    class Post:
        tags: AbstractSet[str] | None
        likes: int = pydantic.Field(0, ge=0)

    assert_round_trip([Post(None), Post({"a"}), Post(None)])


def test_what_a_validator_adds_comes_back():
    @pydantic.dataclasses.dataclass
    class User:
        name: str

        @pydantic.model_validator(mode="after")
        def add_initial(self):
            if self.name:
                self.initial = self.name[0]
            return self

    assert assert_round_trip([User(""), User("Ada"), User("")])[1].initial == "A"


def test_a_validator_that_undoes_its_own_result_has_rebuilt_nothing():
    @pydantic.dataclasses.dataclass
    class Link:
        to: Annotated[Any, pydantic.AfterValidator(lambda to: str(to) if isinstance(to, Path) else Path(to))]

    assert assert_round_trip([Link(Path("a"))] * 3)[0].to == "a"


def test_an_old_record_gets_the_defaults_of_its_own_library():
    @pydantic.dataclasses.dataclass(config={"validate_default": True})
    class Item:
        count: Annotated[int, pydantic.Field(ge=0)]
        note: str | None = None
        price: Decimal = "1.5"
        size: int = pydantic.Field(3, ge=0)

    @attrs.define
    class Tag:
        count: int
        plain: str = "A"
        lower: str = attrs.field(default="A", converter=str.lower)

    for cls in Item, Tag:
        codec = wal.JSON(cls)
        new, old = codec.encode(cls(1)), b'{"%b":{"count":1}}' % cls.__name__.encode()
        assert_same([cls(1)] * 3, codec.decode_many([new, old, new]))


def test_a_record_that_lacks_a_required_field_is_an_error_within_a_run():
    @pydantic.dataclasses.dataclass
    class Stock:
        count: int = pydantic.Field(ge=0)

    with pytest.raises(wal.RecordTypeError, match="count"):
        wal.JSON(Stock).decode_many([b'{"Stock":{"count":1}}', b'{"Stock":{}}', b'{"Stock":{"count":1}}'])


class Color(StrEnum):
    RED = "red"
    BLUE = "blue"


class Email(str):
    """Like ``pydantic.EmailStr``, it annotates a plain ``str``."""

    @classmethod
    def __get_pydantic_core_schema__(cls, source, handler):
        return core_schema.no_info_after_validator_function(str.lower, core_schema.str_schema())


def with_pydantic(annotation):
    return pydantic.dataclasses.dataclass(type("Record", (), {"__annotations__": {"value": annotation}}))


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Email, "ada@example.org"),
        (list[Email] | None, ["ada@example.org"]),
        (pydantic.NaiveDatetime, "2025-01-01T00:00:00"),
        (OrderedDict[str, int], OrderedDict(a=1)),
        (Counter[str], Counter(a=1)),
    ],
)
def test_a_pydantic_dataclass_without_validators_can_have_types_that_msgspec_lacks(annotation, value, tmp_path):
    record = with_pydantic(annotation)(value)
    assert_round_trip([record] * 3)
    assert_round_trip([dataclasses.make_dataclass("Outer", [("inner", type(record))])(record)] * 3)
    with wal.StateMachine(tmp_path, lambda state, event: state, record, snapshot_every=1) as machine:
        machine.update(b"event")
    with wal.StateMachine(tmp_path, lambda state, event: pytest.fail("replayed"), record) as machine:
        assert_same(record, machine.state)


def test_a_pydantic_dataclass_can_have_an_init_var():
    @pydantic.dataclasses.dataclass
    class Price:
        cents: int
        tip: dataclasses.InitVar[int] = 0

        def __post_init__(self, tip):
            self.cents += tip

    assert assert_round_trip([Price(5, 1)] * 3)[0].cents == 6


def drop_last(items):
    del items[-1:]
    return items


@pytest.mark.parametrize("annotation", [list[int], Sequence[int], list[int] | None, Any])
def test_a_stored_value_is_not_changed_in_place(annotation):
    converted = attrs.make_class("Record", {"value": attrs.field(type=annotation, converter=drop_last)})
    for cls in converted, with_pydantic(Annotated[annotation, pydantic.BeforeValidator(drop_last)]):
        assert_round_trip([cls([]), cls([1, 2, 3]), cls([])])


def test_a_validator_does_not_change_a_stored_inner_instance():
    inner = dataclasses.make_dataclass("Inner", [("name", str)])

    def strip_suffix(file):
        file.name = Path(file.name).stem
        return file

    cls = with_pydantic(Annotated[inner, pydantic.AfterValidator(strip_suffix)])
    assert_round_trip([cls(inner(name)) for name in ("a", "a.old.tar.gz", "a")])


def test_a_converter_can_rebuild_the_items_of_a_set():
    @attrs.define
    class Palette:
        colors: set[str] = attrs.field(converter=lambda colors: {*map(Color, colors)})

    assert [*map(type, assert_round_trip([Palette([]), Palette(["red"]), Palette([])])[1].colors)] == [Color]


def test_a_converter_that_drops_keys_has_rebuilt_nothing():
    @attrs.define
    class Rest:
        counts: dict[Color, int] = attrs.field(converter=lambda counts: dict([*counts.items()][1:]))

    assert assert_round_trip([Rest({Color.RED: 1, Color.BLUE: 2})] * 3)[0].counts == {Color.BLUE: 2}


def test_a_converter_that_raises_stop_iteration_does_not_end_the_run():
    names = {"old": "gone", "red": Color.RED}

    @attrs.define
    class Paint:
        color: str = attrs.field(converter=lambda name: next(new for old, new in names.items() if old == name))

    assert assert_round_trip([Paint("old"), Paint("red"), Paint("old")])[1].color is Color.RED
