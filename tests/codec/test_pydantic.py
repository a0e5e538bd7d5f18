"""pydantic models in ``wal.JSON``."""

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import pytest
from pydantic import BaseModel, Field, RootModel, SecretStr, computed_field

import wal


@dataclass(eq=False)
class Line:
    item: str


class Order(BaseModel, extra="forbid", strict=True):
    number: int = Field(validation_alias="id", serialization_alias="orderNumber")
    at: datetime
    lines: tuple[Line, ...]

    @computed_field
    def count(self) -> int:
        return len(self.lines)


@dataclass
class Shipment:
    orders: list[Order]


class Loose(BaseModel, extra="allow"):
    anything: Any = None
    price: float | None = None
    password: SecretStr | None = None
    hidden: int = Field(default=0, exclude=True)
    _private: int = 0


ORDER = Order(id=1, at=datetime(2025, 1, 1, tzinfo=UTC), lines=(Line("book"),))


def test_models_round_trip_at_any_depth():
    codec = wal.JSON(Order, Shipment, Loose, RootModel[list[int]])
    assert codec.encode(ORDER) == b'{"Order":{"number":1,"at":"2025-01-01T00:00:00Z","lines":[{"item":"book"}]}}'
    (order,) = codec.decode(codec.encode(Shipment([ORDER]))).orders
    assert (order.number, order.at, order.lines[0].item) == (1, ORDER.at, "book")
    for value in Loose(more=[1]), RootModel[list[int]]([1]):
        assert codec.decode(codec.encode(value)) == value


def test_a_renamed_field_is_read_by_its_alias():
    assert wal.JSON(Order).decode(b'{"Order":{"id":7,"at":"2025-01-01T00:00:00Z","lines":[]}}').number == 7


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("anything", (1,)),
        ("more", {1}),
        ("price", float("nan")),
        ("price", "5"),
        ("password", SecretStr("x")),
        ("hidden", 1),
        ("_private", 1),
    ],
)
def test_a_model_that_would_be_read_back_changed_is_refused(name, value):
    model = Loose()
    setattr(model, name, value)
    with pytest.raises(wal.RecordTypeError, match="cannot be stored"):
        wal.JSON(Loose).encode(model)
