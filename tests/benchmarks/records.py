"""Record classes as applications write them. The peers store the same objects."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from uuid import UUID

import msgspec
import pydantic

import wal


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int
    key: str
    value: str


@dataclass
class Delete(wal.JSONRecord, wal.LogEntry):
    index: int
    key: str


class Model(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
    index: int
    key: str
    value: str


@dataclass
class Line:
    sku: str
    count: int
    price: Decimal


@dataclass
class Order(wal.JSONRecord, wal.LogEntry):
    index: int
    id: UUID
    at: datetime
    lines: list[Line]
    tags: dict[str, str]
    note: str | None = None


TEXT = "v" * 50


def put(index):
    return Put(index, f"user:{index % 1_000_000:06}", TEXT)


def put_or_delete(index):
    return put(index) if index % 2 else Delete(index, f"user:{index:06}")


def model(index):
    return Model(index=index, key=f"user:{index:06}", value=TEXT)


def order(index):
    lines = [Line(f"sku-{index % 997 + number}", number + 1, Decimal("9.99")) for number in range(3)]
    at = datetime(2025, 1, 1, tzinfo=UTC) + timedelta(microseconds=1009 * index)
    return Order(index, UUID(int=index), at, lines, {"by": "web"}, None if index % 2 else "gift")


BUILDERS = {Put: put, Model: model, Order: order, Put | Delete: put_or_delete}


def batches(cls, size, number):
    """Yield lists of records with consecutive indexes."""
    for first in range(1, size * number + 1, size):
        yield [*map(BUILDERS[cls], range(first, first + size))]


def encoder(cls):
    """Return how the peers serialize a record: as fast as its library can, and without any check."""
    return Model.__pydantic_serializer__.to_json if cls is Model else msgspec.json.Encoder().encode


decode_put = msgspec.json.Decoder(Put).decode
