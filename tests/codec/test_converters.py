"""A stored value that fits its field is returned as it is. A converter only rebuilds a type that JSON lacks."""

import os.path
from collections import Counter
from collections.abc import Sequence
from dataclasses import make_dataclass
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any
from urllib.parse import unquote

import attrs
import pydantic
import pytest

import wal
from wal._codec.drift import checks_all


def with_attrs(name, field, annotation, **options):
    return attrs.define(type(name, (), {"__annotations__": {field: annotation}, field: attrs.field(**options)}))


@pytest.fixture(params=["attrs", "pydantic dataclass"])
def define(request):
    def define(annotation, convert):
        if request.param == "attrs":
            return with_attrs("Upload", "field", annotation, converter=convert)
        annotation = Annotated[annotation, pydantic.AfterValidator(lambda value: convert(value))]
        return pydantic.dataclasses.dataclass(type("Upload", (), {"__annotations__": {"field": annotation}}))

    return define


def read(cls, data):
    codec = wal.JSON(cls)
    return [codec.decode(data), *codec.decode_many([data] * 3)]


@pytest.mark.parametrize("is_typed", [True, False])
@pytest.mark.parametrize(
    ("convert", "given"),
    [
        (unquote, "50%2541.txt"),
        (lambda name: os.path.splitext(name)[0], "backup.tar.gz"),
        (lambda ms: ms // 1000, 5_000_000),
        (lambda items: items[1:], [1, 2]),
    ],
)
def test_a_converter_does_not_change_a_stored_value_again(define, is_typed, convert, given):
    cls = define(type(given) if is_typed else Any, convert)
    assert read(cls, wal.JSON(cls).encode(cls(given))) == [cls(given)] * 4


def test_an_attrs_converter_does_not_run_on_a_value_that_fits():
    calls = []
    cls = with_attrs("Upload", "name", str, converter=lambda name: calls.append(name) or name)
    assert read(cls, b'{"Upload":{"name":"a"}}')[0].name == "a"
    assert calls == []


@pytest.mark.parametrize(
    ("annotation", "convert", "given"),
    [
        (Any, Path, "a"),
        (Any, lambda names: [*map(Path, names)], ["a"]),
        (Any, lambda counts: {int(key): count for key, count in counts.items()}, {"1": 2}),
        (Sequence[int], lambda items: tuple(items), [1]),
        (dict[str, int], Counter, {"a": 1}),
        (str, Path, "a"),
        (str | None, attrs.converters.optional(Path), "a"),
        (list[int], lambda items: tuple(items), [1]),
    ],
)
def test_a_converter_rebuilds_a_type_that_json_lacks(define, annotation, convert, given):
    value = define(annotation, convert)(given)
    outer = make_dataclass("Outer", [("items", list[type(value)])])([value])
    for each in value, outer:
        codec = wal.JSON(type(each))
        assert repr(codec.decode_many(codec.encode_many([each] * 3))) == repr([each] * 3)
        assert repr(codec.decode(codec.encode(each))) == repr(each)


def test_only_a_record_whose_converter_contradicts_its_annotation_is_marked():
    def to_path(name) -> Path:
        return Path(name)

    def stored(convert):
        cls = with_attrs("A", "x", str, converter=convert)
        return wal.JSON(cls).encode(cls("a"))

    assert stored(Path) == stored(to_path) == stored(str.lower) == b'{"A":{"x":"a"}}'
    assert stored(lambda name: Path(name)) == b'{"A":{"x":"a","__rebuild__":true}}'


def test_a_thorough_check_finds_an_unmarked_record_that_needs_its_converter():
    cls = with_attrs("A", "x", str, converter=lambda name: Path(name))
    token = checks_all.set(True)
    try:
        with pytest.warns(RuntimeWarning, match=r"A has a wrong annotation: A\.x would be read back as 'a'"):
            wal.JSON(cls).decode_many([b'{"A":{"x":"a"}}'])
    finally:
        checks_all.reset(token)


@pytest.mark.parametrize("is_nested", [False, True])
def test_the_default_of_a_new_field_is_converted(is_nested):
    inner = cls = with_attrs("A", "price", Decimal, converter=Decimal, default="1.5")
    if is_nested:
        cls = make_dataclass("A", [("items", list[inner])])
    for back in read(cls, b'{"A":{"items":[{}]}}' if is_nested else b'{"A":{}}'):
        assert (back.items[0] if is_nested else back).price == Decimal("1.5")
