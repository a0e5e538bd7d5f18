"""The refusal of a union, or of its member, names the real obstacle."""

import math
from dataclasses import dataclass, make_dataclass

import attrs
import pydantic
import pytest

import wal


@dataclass
class Number:
    value: float


@dataclass
class Word:
    text: str


def test_a_member_that_json_cannot_hold_is_not_taken_for_a_changed_class():
    page = make_dataclass("Page", [("tokens", list[Number | Word])])
    with pytest.raises(wal.RecordTypeError, match=r"this Number cannot be stored.*\$\.value") as caught:
        wal.JSON(page).encode(page([Word("a"), Number(math.inf)]))
    assert "stored_as" not in str(caught.value)


def test_a_converter_is_named_as_the_obstacle(memory):
    def define(converter):
        tokens = attrs.field(type=tuple[Number | Word, ...] | None, converter=converter)
        return attrs.make_class("Page", {"tokens": tokens})

    page = define(attrs.converters.optional(tuple))
    for save in wal.JSON(page).encode, lambda state: wal.StateMachine(memory, pytest.fail, state):
        with pytest.raises(wal.RecordTypeError, match=r"Page.tokens has a union .* Remove the converter"):
            save(page((Word("a"),)))
    codec = wal.JSON(page := define(None))
    assert codec.decode(codec.encode(page((Word("a"),)))) == page((Word("a"),))


@pytest.mark.parametrize("other", [int, Number | Word])
def test_a_nested_pydantic_dataclass_is_named_as_the_obstacle(other):
    line = pydantic.dataclasses.dataclass(type("Line", (), {"__annotations__": {"token": Number | Word}}))
    with pytest.raises(wal.RecordTypeError, match=r"Line.token has a union .* Make that a plain dataclass, or a model"):
        wal.JSON(make_dataclass("Page", [("line", line), ("other", other)]))
    for line in make_dataclass("Line", [("token", Number | Word)]), pydantic.create_model("Line", token=Number | Word):
        codec = wal.JSON(page := make_dataclass("Page", [("line", line)]))
        assert codec.decode(codec.encode(value := page(line(token=Word("a"))))) == value
