"""Values that were assigned past a class's converters and validators come back as they were saved."""

import attrs
import pydantic
import pytest

import wal


def test_a_value_against_a_constraint_comes_back():
    @pydantic.dataclasses.dataclass
    class Stock:
        count: int = pydantic.Field(ge=0)

    codec, stock = wal.JSON(Stock), Stock(1)
    stock.count -= 2
    with pytest.warns(RuntimeWarning, match="Stock does not pass its validation of count"):
        assert codec.decode(b'{"Stock":{"count":-1}}') == stock
    assert codec.encode(stock) == b'{"Stock":{"count":-1}}'


def test_a_value_against_a_constraint_is_warned_about_within_a_run():
    @pydantic.dataclasses.dataclass
    class Stock:
        count: int = pydantic.Field(ge=0)

    with pytest.warns(RuntimeWarning, match="Stock does not pass its validation of count"):
        stocks = wal.JSON(Stock).decode_many([b'{"Stock":{"count":%d}}' % count for count in (1, -1, 2)])
    assert [each.count for each in stocks] == [1, -1, 2]


def test_a_value_that_a_converter_would_change_is_saved():
    @attrs.define(on_setattr=attrs.setters.NO_OP)
    class User:
        name: str = attrs.field(converter=str.lower)

    user = User("ada")
    user.name = "Ada"
    assert wal.JSON(User).encode(user) == b'{"User":{"name":"Ada"}}'
    assert wal.JSON(User).decode(b'{"User":{"name":"Ada"}}') == user
