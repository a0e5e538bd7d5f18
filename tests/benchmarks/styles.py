"""
Many styles of record class, beside sqlite3: this finds the classes that nothing was tuned for.

Run ``python -m benchmarks.styles`` in ``tests/``. A figure is our speed over sqlite3's, by CPU time, so above 1 means
faster. Each cell has two: for saves of 1 entry, and of 1,000. The subjects take turns in one process. sqlite3 encodes
and decodes the same objects without any check, and in asyncio it runs in a worker thread.
"""

import argparse
import asyncio
import gc
import inspect
import pickle
import tempfile
from collections import defaultdict
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median
from time import process_time
from typing import Any

import attrs
import msgspec
import pydantic
from google.protobuf.wrappers_pb2 import StringValue

import wal
from benchmarks import report
from benchmarks.peers import Sqlite
from benchmarks.records import decoder, encoder, key


@dataclass(slots=True)
class Slotted(wal.JSONRecord, wal.LogEntry):
    key: str
    value: str
    index: int = wal.NEXT


@dataclass(frozen=True)
class Frozen(wal.JSONRecord, wal.LogEntry):
    key: str
    value: str
    index: int = wal.NEXT


@dataclass
class Checked(wal.JSONRecord, wal.LogEntry):
    key: str
    value: str
    index: int = wal.NEXT

    def __post_init__(self):
        if not self.key:
            raise ValueError("the key is empty")


@dataclass
class Document(wal.JSONRecord, wal.LogEntry):
    body: dict[str, Any]
    index: int = wal.NEXT


@dataclass
class Item:
    key: str
    value: str


@dataclass
class Nested(wal.JSONRecord, wal.LogEntry):
    item: Item
    index: int = wal.NEXT


@attrs.frozen
class FrozenAttrs(wal.JSONRecord, wal.LogEntry):
    key: str
    value: str
    index: int = wal.NEXT


class FrozenModel(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel, frozen=True):
    key: str
    value: str
    index: int = wal.NEXT


class Validated(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
    key: str
    value: str
    index: int = wal.NEXT

    @pydantic.field_validator("key")
    @classmethod
    def check_key(cls, key):
        if not key:
            raise ValueError("the key is empty")
        return key


@wal.LogEntry.register
class Insert(wal.JSONRecord, msgspec.Struct, tag=True):
    key: str
    value: str
    index: int = wal.NEXT


class Update(Insert):
    pass


class OwnSlots(wal.LogEntry):
    __slots__ = ("index", "key", "value")

    def __init__(self, key, value, index=wal.NEXT):
        self.key, self.value, self.index = key, value, index

    def marshal(self):
        return f"{self.index} {self.key} {self.value}".encode()

    @classmethod
    def unmarshal(cls, data):
        index, key, value = data.decode().split(" ", 2)
        return cls(key, value, int(index))


class Properties(wal.LogEntry):
    def __init__(self, key, value, index=wal.NEXT):
        self._key, self._value, self._index = key, value, index

    key = property(lambda self: self._key)
    value = property(lambda self: self._value)

    @property
    def index(self):
        return self._index

    @index.setter
    def index(self, index):
        self._index = index

    marshal = OwnSlots.marshal
    unmarshal = classmethod(OwnSlots.unmarshal.__func__)


@dataclass
class Protobuf(wal.LogEntry):
    body: StringValue
    index: int = wal.NEXT

    def marshal(self):
        return wal.Entry(self.index, self.body.SerializeToString()).marshal()

    @classmethod
    def unmarshal(cls, data):
        entry = wal.Entry.unmarshal(data)
        return cls(StringValue.FromString(entry.data), entry.index)


class Pickled(wal.LogEntry):
    def __init__(self, key, value, index=wal.NEXT):
        self.key, self.value, self.index = key, value, index

    def marshal(self):
        return pickle.dumps(self)

    @classmethod
    def unmarshal(cls, data):
        return pickle.loads(data)


def flat(cls):
    return cls, lambda number, value, **index: cls(key=key(number), value=value, **index)


STYLES = {
    "dataclass with slots": flat(Slotted),
    "frozen dataclass": flat(Frozen),
    "`__post_init__`": flat(Checked),
    "`dict[str, Any]`": (Document, lambda number, value, **index: Document({"id": number, "tags": [value]}, **index)),
    "nested dataclass": (Nested, lambda number, value, **index: Nested(Item(key(number), value), **index)),
    "frozen attrs class": flat(FrozenAttrs),
    "frozen model": flat(FrozenModel),
    "model with a validator": flat(Validated),
    "union of Structs": (
        Insert | Update,
        lambda number, value, **index: (Insert if number % 2 else Update)(key(number), value, **index),
    ),
    "own format, slots": flat(OwnSlots),
    "own format, properties": flat(Properties),
    "protobuf": (Protobuf, lambda _, value, **index: Protobuf(StringValue(value=value), **index)),
    "pickle": flat(Pickled),
}
"""For each style: what the registry gets, and the function that builds a record."""

LENGTHS = {"100 B": 50, "100 KB": 100_000}
"""The length of the value that gives a record about this size."""

ROUNDS = {"100 B": {1: 500, 1000: 5}, "100 KB": {1: 30, 1000: 1}}
"""By the size of a record, and the number of entries in a save."""

CALLS = ["save", "submit", "read_wal", "open_storage"]
COLUMNS = [*CALLS, *(f"aio {name}" for name in CALLS)]


async def result_of(call):
    return await result if inspect.isawaitable(result := call()) else result


async def cpu_seconds(call):
    start = process_time()
    await result_of(call)
    return max(process_time() - start, 1e-9)  # the clock is coarse on Windows


async def measure(directory, api, style, length, size, rounds):
    """Return the ratio of each call of ``wal`` or ``wal.aio``, for saves of ``size`` records with such values."""
    cls, build = STYLES[style]
    registry, encode, decode = wal.RecordRegistry(entry=cls), encoder(cls), decoder(cls)
    ratios = defaultdict(list)

    async def race(name, ours, theirs):
        theirs = theirs if api is wal else partial(asyncio.to_thread, theirs)
        ratios[name].append(await cpu_seconds(theirs) / await cpu_seconds(ours))

    def insert(records):
        database.commit(None, [*map(encode, records)], None)

    def save(records):
        return log.save(None, records)

    def submit(records):
        pending = log.submit(None, records)
        return pending.wait() if api is wal else pending

    def select():
        database.connect()
        assert len([*map(decode, database.values())]) == rounds * size
        database.close()

    async def read(name):
        log, *rest = await result_of(partial(getattr(api, name), path, registry=registry))
        assert len(rest[-1] if name == "read_wal" else rest[0].entries) == rounds * size
        await result_of(log.close)

    for name, write in ("submit", submit), ("save", save):
        path, database = directory / name, Sqlite(directory / f"{name}.sqlite")
        database.connect()
        log, _ = await result_of(partial(api.open_storage, path, registry=registry))
        for first in range(1, rounds * size + 1, size):
            values = {number: "v" * (length + number * number % 21) for number in range(first, first + size)}
            records = [build(number, value) for number, value in values.items()]
            numbered = [build(number, value, index=number) for number, value in values.items()]
            await race(name, partial(write, records), partial(insert, numbered))
        await result_of(log.close)
        database.close()
    for name in CALLS[2:] * min(rounds, 3):
        await race(name, partial(read, name), select)
    return [median(ratios[name]) for name in CALLS]


def measure_cells(parent, api, style, record):
    """Return a cell for each call, with the figures of all sizes of saves."""
    found = []
    for size, rounds in ROUNDS[record].items():
        with tempfile.TemporaryDirectory(dir=parent) as directory:
            found.append(asyncio.run(measure(Path(directory), api, style, LENGTHS[record], size, rounds)))
    return [" / ".join(map(report.cell, figures)) for figures in zip(*found, strict=True)]


def main(arguments=None):
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", help="only the styles with this text in their name")
    parser.add_argument("--sizes", nargs="+", choices=LENGTHS, default=[*LENGTHS])
    parser.add_argument("--directory", help="where to write; it needs 1 GB")
    options = parser.parse_args(arguments)

    lines = [
        [style, size, *(cell for api in (wal, wal.aio) for cell in measure_cells(options.directory, api, style, size))]
        for style in STYLES
        for size in options.sizes
        if options.only in style
    ]
    print(report.markdown(["class", "record", *COLUMNS], lines))


if __name__ == "__main__":
    gc.freeze()  # or a full collection of the imported modules would fall among the calls of some subjects
    main()
