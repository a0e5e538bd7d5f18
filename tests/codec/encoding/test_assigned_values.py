"""Values that were assigned past a class's converters and validators come back as they were saved."""

import contextvars

import attrs
import pydantic
import pytest

import wal
from wal._codec.wording.messages import checks_all


def test_a_value_against_a_constraint_comes_back():
    @pydantic.dataclasses.dataclass
    class Stock:
        count: int = pydantic.Field(ge=0)

    codec, stock = wal.JSON(Stock), Stock(1)
    stock.count -= 2
    with pytest.warns(RuntimeWarning, match="Stock does not pass its validation of count"):
        assert codec.decode(b'{"Stock":{"count":-1} }') == stock
    assert codec.encode(stock) == b'{"Stock":{"count":-1} }'


@pytest.mark.parametrize(("counts", "is_thorough"), [([-1, 1, 2], False), ([1, 2, -1], False), ([1, -1, 2], True)])
def test_a_constraint_is_checked_at_the_ends_of_a_run_or_on_request(counts, is_thorough):
    @pydantic.dataclasses.dataclass
    class Stock:
        count: int = pydantic.Field(ge=0)

    with pytest.warns(RuntimeWarning, match="Stock does not pass its validation of count"):
        context = contextvars.copy_context()  # in this block, as free-threaded Python records warnings per context
        context.run(checks_all.set, is_thorough)
        stocks = context.run(wal.JSON(Stock).decode_many, [b'{"Stock":{"count":%d}}' % count for count in counts])
    assert [each.count for each in stocks] == counts


def test_a_value_that_a_converter_would_change_is_saved():
    @attrs.define(on_setattr=attrs.setters.NO_OP)
    class User:
        name: str = attrs.field(converter=str.lower)

    user = User("ada")
    user.name = "Ada"
    assert wal.JSON(User).encode(user) == b'{"User":{"name":"Ada"} }'
    assert wal.JSON(User).decode(b'{"User":{"name":"Ada"} }') == user
