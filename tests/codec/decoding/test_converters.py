"""A stored value that fits its field is returned as it is. A converter only rebuilds a type that JSON lacks."""

import json
import os.path
from collections import Counter
from collections.abc import Sequence
from dataclasses import make_dataclass
from decimal import Decimal
from http import HTTPStatus
from pathlib import Path
from typing import Annotated, Any
from urllib.parse import unquote

import attrs
import pydantic
import pytest

import wal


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


def test_a_converter_need_not_take_its_own_result(define):
    class UnknownCountryError(Exception):
        pass

    def code_of(country):
        if country != "Norway":
            raise UnknownCountryError(country)
        return "NO"

    cls = define(str, code_of)
    assert read(cls, b'{"Upload":{"field":"NO"}}') == [cls("Norway")] * 4


@pytest.mark.one_quick_case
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


@pytest.mark.parametrize(
    ("annotation", "convert", "stored", "expected"),
    [
        (str, lambda name: Path(name), b'"a"', Path("a")),
        (str, lambda price: Decimal(price), b'"1.50"', Decimal("1.50")),
        (int, lambda code: HTTPStatus(code), b"200", HTTPStatus.OK),
        (list[str], lambda names: [*map(Path, names)], b'["a"]', [Path("a")]),
        (tuple[int, ...], lambda items: list(items), b"[1]", [1]),
    ],
)
def test_a_converter_may_contradict_its_annotation(define, annotation, convert, stored, expected):
    cls, data = define(annotation, convert), b'{"Upload":{"field":%b}}' % stored
    assert [repr(each.field) for each in read(cls, data)] == [repr(expected)] * 4
    assert wal.JSON(cls).encode(cls(json.loads(stored))) == data[:-1] + b" }"


def test_a_converter_that_takes_a_part_of_its_argument_does_not_retype_a_stored_value():
    cls = with_attrs("Route", "start", tuple[int, int], converter=lambda points: points[0])
    assert read(cls, b'{"Route":{"start":[1,2]}}') == [cls([(1, 2), (3, 4)])] * 4


def test_the_validator_of_an_item_rebuilds_its_type():
    paths = list[Annotated[str, pydantic.AfterValidator(lambda name: Path(name))]]
    cls = pydantic.dataclasses.dataclass(type("A", (), {"__annotations__": {"paths": paths}}))
    assert [each.paths for each in read(cls, b'{"A":{"paths":["a"]}}')] == [[Path("a")]] * 4


@pytest.mark.parametrize("is_nested", [False, True])
def test_the_default_of_a_new_field_is_converted(is_nested):
    inner = cls = with_attrs("A", "price", Decimal, converter=Decimal, default="1.5")
    if is_nested:
        cls = make_dataclass("A", [("items", list[inner])])
    for back in read(cls, b'{"A":{"items":[{}]}}' if is_nested else b'{"A":{}}'):
        assert (back.items[0] if is_nested else back).price == Decimal("1.5")
