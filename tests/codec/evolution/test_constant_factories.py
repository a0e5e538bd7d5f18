"""A constant default factory is not refused because it resembles one that varies."""

import random
import socket
from dataclasses import field, make_dataclass
from datetime import UTC, datetime
from typing import Any

import attrs
import pydantic
import pytest

import wal


def read(factory):
    cls = make_dataclass("Order", [("item", str), ("added", Any, field(default_factory=factory))])
    return wal.JSON(cls).decode(b'{"Order":{"item":"lamp"} }').added


@pytest.mark.parametrize(
    "factory",
    [
        lambda: random.Random(0).randrange(100),
        lambda: random.Random(0).random(),
        lambda: socket.inet_aton("0.0.0.0"),
        lambda: pydantic.TypeAdapter(list[int]).validate_python([1]),
    ],
)
def test_a_factory_that_only_computes_gives_its_default(factory):
    assert read(factory) == factory()


@pytest.mark.parametrize("draw", [random.random, lambda: random.Random().random()])
def test_a_seeded_generator_does_not_excuse_another(draw):
    with pytest.raises(wal.RecordTypeError, match="would differ on each read"):
        read(lambda: random.Random(0).random() + draw() < 0)


def test_a_default_may_be_copied_from_a_field_that_holds_the_present_time():
    @attrs.define
    class Order:
        at: datetime
        updated: datetime = attrs.Factory(lambda self: self.at, takes_self=True)

    updated = pydantic.Field(default_factory=lambda fields: fields["at"])
    now = datetime.now(UTC)
    for cls in Order, pydantic.create_model("Order", at=(datetime, ...), updated=(datetime, updated)):
        assert wal.JSON(cls).decode(b'{"Order":{"at":"%b"} }' % now.isoformat().encode()).updated == now
