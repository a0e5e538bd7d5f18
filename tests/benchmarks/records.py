"""Record classes as applications write them. The peers store the same objects."""

import random
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Annotated, Literal
from uuid import UUID

import attrs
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


@dataclass
class Progress(wal.JSONRecord, wal.HardState):
    committed: int = 0
    node: str = "web"


class Model(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
    index: int
    key: str
    value: str


class Login(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
    key: str
    value: str
    index: int = wal.NEXT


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


class Deposited(pydantic.BaseModel):
    kind: Literal["deposited"] = "deposited"
    account: str
    cents: int


class Withdrawn(pydantic.BaseModel):
    kind: Literal["withdrawn"] = "withdrawn"
    account: str
    cents: int


class Closed(pydantic.BaseModel):
    kind: Literal["closed"] = "closed"
    account: str


class Event(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
    index: int
    change: Annotated[Deposited | Withdrawn | Closed, pydantic.Field(discriminator="kind")]


class Address(pydantic.BaseModel):
    city: str
    street: str | None = None
    country: str = "DE"


class Customer(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
    index: int
    name: str
    home: Address
    offices: list[Address] = []
    active: bool = True


@attrs.define
class Upload(wal.JSONRecord, wal.LogEntry):
    index: int
    name: str = attrs.field(converter=str.lower)
    size: int = attrs.field(converter=int)
    tags: tuple[str, ...] = attrs.field(converter=tuple)


@attrs.define
class Part:
    name: str = attrs.field(converter=str.lower)
    count: int = attrs.field(converter=int)


@attrs.define
class Kit(wal.JSONRecord, wal.LogEntry):
    index: int
    main: Part
    spares: list[Part]


@pydantic.dataclasses.dataclass
class Stock(wal.JSONRecord, wal.LogEntry):
    index: int
    sku: str
    count: Annotated[int, pydantic.Field(ge=0)]


@pydantic.dataclasses.dataclass
class Signup(wal.JSONRecord, wal.LogEntry):
    index: int
    name: Annotated[str, pydantic.AfterValidator(lambda name: name.lower())]
    age: int


@dataclass
class Blob(wal.LogEntry):
    """An entry with its own binary format, as a port of a Go program has it."""

    index: int
    data: bytes

    def marshal(self):
        return self.index.to_bytes(8) + self.data

    @classmethod
    def unmarshal(cls, data):
        return cls(int.from_bytes(data[:8]), data[8:])


class Plain(wal.LogEntry):
    """An entry with its own format, and without ``==``."""

    def __init__(self, index, key, value):
        self.index, self.key, self.value = index, key, value

    def marshal(self):
        return f"{self.index} {self.key} {self.value}".encode()

    @classmethod
    def unmarshal(cls, data):
        index, key, value = data.decode().split()
        return cls(int(index), key, value)


def key(number):
    return f"user:{number % 1_000_000:06}"


def put(index, number=1):
    """Values have 20 to 80 characters. Records of one length would be easier to write and to read."""
    return Put(index, key(number), "v" * (20 + number * number % 61))


def put_or_delete(index, number):
    return put(index, number) if number % 2 else Delete(index, key(number))


def model(index, number):
    return Model(**vars(put(index, number)))


def login(index, number):
    return Login(**{name: value for name, value in vars(put(index, number)).items() if value is not wal.NEXT})


def order(index, number):
    lines = [Line(f"sku-{number % 997 + line}", line + 1, Decimal("9.99")) for line in range(3)]
    at = datetime(2025, 1, 1, tzinfo=UTC) + timedelta(microseconds=1009 * number)
    return Order(index, UUID(int=number), at, lines, {"by": "web"}, None if number % 2 else "gift")


def event(index, number):
    cls = (Deposited, Withdrawn, Closed)[number % 3]
    return Event(index=index, change=cls(account=key(number), **({} if cls is Closed else {"cents": number})))


def customer(index, number):
    return Customer(index=index, name=key(number), home=Address(city="Bonn"), offices=[Address(city="Ulm")])


def upload(index, number):
    return Upload(index, f"Report-{number}.PDF", str(number), ["inbox", "scanned"])


BUILDERS = {
    Put: put,
    Put | Delete: put_or_delete,
    Model: model,
    Login: login,
    Plain: lambda index, number: Plain(**vars(put(index, number))),
    Order: order,
    Event: event,
    Customer: customer,
    Upload: upload,
    Kit: lambda index, number: Kit(index, Part(key(number), 1), [Part("Bolt", 2), Part("Nut", 3)]),
    Stock: lambda index, number: Stock(index, key(number), number),
    Signup: lambda index, number: Signup(index, key(number), number % 90),
}


def batches(cls, size, count, index=None):
    """Yield lists of records, which all have ``index``, or else consecutive indexes."""
    build = BUILDERS[cls]
    for first in range(1, size * count + 1, size):
        yield [build(index or number, number) for number in range(first, first + size)]


def blob_batches(size, length, count, index=None):
    """Like ``batches``, for instances of ``Blob`` with this many bytes of data."""
    data = random.Random(1).randbytes(length)
    for first in range(1, size * count + 1, size):
        yield [Blob(index or number, data) for number in range(first, first + size)]


def encoder(cls):
    """Return how the peers serialize a record: as fast as its library can, and without any check."""
    if _has_own_format(cls):
        return cls.marshal
    return cls.__pydantic_serializer__.to_json if _is_model(cls) else msgspec.json.Encoder().encode


def decoder(cls):
    if _has_own_format(cls):
        return cls.unmarshal
    return cls.__pydantic_validator__.validate_json if _is_model(cls) else msgspec.json.Decoder(cls).decode


def _has_own_format(cls):
    return isinstance(cls, type) and "marshal" in vars(cls)


def _is_model(cls):
    return isinstance(cls, type) and issubclass(cls, pydantic.BaseModel)
