"""What one process has saved is read by the next, which has encoded nothing."""

import contextlib
import dataclasses
import itertools
import json
import subprocess
import sys
import typing
import warnings
from collections import namedtuple
from enum import Enum, StrEnum
from pathlib import Path
from typing import Annotated, Generic, NamedTuple, TypedDict, TypeVar

import attrs
import msgspec
import pydantic
import pytest

import wal
from wal._machine.state.default_codec import StateCodec
from wal._machine.state.plain import check_converted

T = TypeVar("T")
_numbers = itertools.count()


@pytest.mark.proof
def test_a_new_process_reads_the_records_values_and_snapshots_of_random_classes(tmp_path, effort):
    seeds = effort(quick=12, full=200, deep=2000)
    for step in "save", "read":
        command = [sys.executable, "-m", "support.restarts", step, tmp_path, str(seeds)]
        output = subprocess.run(command, cwd=Path(__file__).parents[2], stdout=subprocess.PIPE, check=True).stdout
    counts, wrong = json.loads(output)
    assert wrong == []
    assert min(counts["value"], counts["record"], counts["snapshot"]) > seeds


@pytest.fixture
def name():
    """A name that this process has never encoded."""
    return f"größe{next(_numbers)}"


def stored(plain, codec):
    """Encode plain data through copies of its strings, so that the names of the classes stay untouched."""
    return codec.encode(json.loads(json.dumps(plain)))


def parcel(name):
    return dataclasses.make_dataclass("Parcel", [(name, int, 0)])


def holder(annotation):
    return dataclasses.make_dataclass("Holder", [("content", annotation)])


def behind_a_bound(cls):
    variable = TypeVar("variable", bound=cls)
    return dataclasses.make_dataclass("Box", [("item", variable)], bases=(Generic[variable],))


def behind_an_alias(cls):
    return typing.TypeAliasType("Items", list[T], type_params=(T,))[cls]


def tagged(*tags, field):
    one, other = (msgspec.defstruct("Tagged", [("size", int)], tag=tag, tag_field=field) for tag in tags)
    return one | other


class Text(str):
    pass


# For a name: an annotation, and the plain form of a value.
PLACES = {
    "dataclass": lambda name: (parcel(name), {name: 5}),
    "slots": lambda name: (dataclasses.make_dataclass("Parcel", [(name, int, 0)], slots=True), {name: 5}),
    "attrs": lambda name: (attrs.define(type("Parcel", (), {"__annotations__": {name: int}, name: 0})), {name: 5}),
    "pydantic dataclass": lambda name: (pydantic.dataclasses.dataclass(parcel(name)), {name: 5}),
    "typed dict": lambda name: (TypedDict("Parcel", {name: int}, total=False), {name: 5}),
    "renamed": lambda name: (msgspec.defstruct("Parcel", [("size", int, 0)], rename={"size": name}), {name: 5}),
    "tag": lambda name: (msgspec.defstruct("Parcel", [], tag=name), {"type": name}),
    "tag field": lambda name: (tagged("a", "b", field=name), {name: "b", "size": 5}),
    "tags": lambda name: (tagged("a", name, field="type"), {"type": name, "size": 5}),
    "key of a subclass": lambda name: (TypedDict("Parcel", {Text(name): int}, total=False), {name: 5}),
    "key of an enum": lambda name: (TypedDict("Parcel", {StrEnum("Key", [name])[name]: int}, total=False), {name: 5}),
    "union": lambda name: (list[parcel(name) | int | None], [1, {name: 5}]),
    "annotated": lambda name: (Annotated[parcel(name), msgspec.Meta(title="a parcel")], {name: 5}),
    "named tuple": lambda name: (NamedTuple("Pair", [("first", parcel(name))]), [{name: 5}]),
    "bound": lambda name: (behind_a_bound(parcel(name)), {"item": {name: 5}}),
    "generic alias": lambda name: (behind_an_alias(parcel(name)), [{name: 5}]),
    "model": lambda name: (pydantic.create_model("Model", item=(parcel(name), ...)), {"item": {name: 5}}),
}
EACH_PLACE = pytest.mark.parametrize("place", PLACES.values(), ids=PLACES)


@pytest.mark.one_quick_case
@EACH_PLACE
@pytest.mark.filterwarnings("ignore:.* stores its fields by position")
@pytest.mark.parametrize("how", ["one", "many", "upgrade", "converter"])
def test_a_name_that_is_not_ascii_is_found_in_json(name, place, how):
    annotation, content = place(name)
    cls = holder(annotation)
    if how == "converter":  # msgspec does not support this default, so it converts each field on its own
        fields = {
            "content": attrs.field(),
            "note": attrs.field(default=attrs.Factory(lambda self: "", takes_self=True)),
        }
        cls = attrs.define(type("Holder", (), {"__annotations__": {"content": annotation, "note": str}, **fields}))
    codec = wal.JSON(wal.stored_as("Holder", upgrades={"Old": dict})(cls))
    data = stored({"Old" if how == "upgrade" else "Holder": {"content": content}}, msgspec.json)
    value = codec.decode_many([data] * 3)[0] if how == "many" else codec.decode(data)
    assert json.loads(codec.encode(value))["Holder"]["content"] == content


@pytest.mark.one_quick_case
@EACH_PLACE
@pytest.mark.parametrize("how", ["load", "upgrade"])
def test_a_name_that_is_not_ascii_is_found_in_a_snapshot(name, place, how):
    annotation, content = place(name)
    codec, data = StateCodec(holder(list[annotation])([])), stored({"content": [content]}, msgspec.msgpack)
    state, changes = codec.load(data) if how == "load" else (codec.convert(codec.decode_without_class(data)), [])
    assert changes == []
    assert codec.encode(state) == data


def test_an_upgrade_that_leaves_a_dict_with_such_a_name_is_refused(name):
    cls = holder(dataclasses.make_dataclass("Parcel", [(name, int)]))
    with pytest.raises(wal.RecordTypeError, match="still has a dict in place of a Parcel"):
        check_converted(cls(json.loads(json.dumps({name: 5}))))


class Proxy:
    """Passes for a string, like a lazy translation."""

    __class__ = str


def numpy_string():
    return pytest.importorskip("numpy").str_("größe")


def member_without_json():
    (member := Enum("Size", {"LARGE": "large"}, type=str).LARGE)._value_ = object()
    return member


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    "default",
    [
        lambda: Text("größe"),
        lambda: (Text("a"), "b"),
        pytest.param(numpy_string, marks=pytest.mark.slow),
        member_without_json,
        Proxy,
    ],
)
@pytest.mark.parametrize("library", ["dataclass", "attrs", "msgspec", "named tuple"])
def test_a_default_of_a_subclass_of_str_does_not_keep_a_log_from_opening(path, library, default):
    namespace = {"__annotations__": {"slug": str}, "slug": default()}
    inner = {
        "dataclass": lambda: dataclasses.dataclass(type("Page", (), namespace)),
        "attrs": lambda: attrs.define(type("Page", (), namespace)),
        "msgspec": lambda: msgspec.defstruct("Page", [("slug", str, default())]),
        "named tuple": lambda: namedtuple("Page", "slug", defaults=[default()]),
    }
    value = holder(page := inner[library]())(page("hello"))
    with warnings.catch_warnings(action="ignore"), wal.open(path, codec=wal.JSON(type(value))) as log:
        assert log[log.append(value)] == value
    codec = StateCodec(value)
    assert codec.decode(codec.encode(value)) == value


def test_a_field_whose_name_is_of_a_subclass_of_str_is_never_dropped_silently():
    value = parcel(Text("size"))(5)
    for codec in wal.JSON(type(value)), StateCodec(value):
        with contextlib.suppress(wal.RecordTypeError):  # msgspec may omit the field
            assert codec.decode(codec.encode(value)) == value


class Point(NamedTuple):
    x: int


def test_a_named_tuple_as_a_key_is_found_again(path):
    def open_machine():
        return wal.StateMachine(path, lambda state, event: state.content.update({Point(1): 5}), cls({}))

    cls = holder(dict[Point, int])
    with open_machine() as machine:
        machine.update(b"add")
        machine.snapshot()
    with open_machine() as machine:
        assert machine.state.content[Point(1)] == 5
