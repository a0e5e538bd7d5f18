"""Entry classes of every kind. Each has the fields ``index`` and ``data``."""

import json
from dataclasses import dataclass
from typing import Annotated

import attrs
import msgspec
import pydantic

import wal


def json_classes():
    for frozen in False, True:
        for slots in False, True:

            @dataclass(frozen=frozen, slots=slots)
            class Data(wal.JSONRecord, wal.LogEntry):
                index: int
                data: bytes

            @attrs.define(frozen=frozen, slots=slots)
            class Attrs(wal.JSONRecord, wal.LogEntry):
                index: int
                data: bytes

            yield from (Data, Attrs)

        @wal.LogEntry.register
        class Struct(msgspec.Struct, wal.JSONRecord, frozen=frozen):
            index: int
            data: bytes

        class Model(pydantic.BaseModel, wal.JSONRecord, wal.LogEntry, frozen=frozen):
            index: int
            data: bytes

        yield from (Struct, Model)


class Plain(wal.LogEntry):
    def __init__(self, index, data):
        self.index, self.data = index, data

    def marshal(self):
        return json.dumps([self.index, self.data.decode()]).encode()

    @classmethod
    def unmarshal(cls, data):
        index, text = json.loads(data)
        return cls(index, text.encode())

    def __eq__(self, other):
        return (self.index, self.data) == (other.index, other.data)


class Wrapper(Plain):
    """Keeps its index in another object, as the wrapper of a protobuf message does."""

    def __init__(self, index, data):
        self.message, self.data = {"index": index}, data

    index = property(lambda self: self.message["index"], lambda self, index: self.message.update(index=index))


class Proxy(Plain):
    """Passes all attributes on to a message."""

    def __init__(self, index, data):
        vars(self)["message"] = {"index": index, "data": data}

    def __getattr__(self, name):
        if name not in ("index", "data"):
            raise AttributeError(name)
        return self.message[name]

    def __setattr__(self, name, value):
        self.message[name] = value


@dataclass(frozen=True)
class FrozenWithMarshal(wal.LogEntry):
    data: bytes
    index: int = wal.NEXT

    marshal = Plain.marshal

    @classmethod
    def unmarshal(cls, data):
        return cls(**vars(Plain.unmarshal(data)))


class Validated(pydantic.BaseModel, wal.JSONRecord, wal.LogEntry, validate_assignment=True):
    """Its validator turns ``NEXT`` into a plain ``int``."""

    data: bytes
    index: Annotated[int, pydantic.AfterValidator(lambda index: int(index))] = wal.NEXT


@pydantic.dataclasses.dataclass(frozen=True)
class ValidatedData(wal.JSONRecord, wal.LogEntry):
    data: bytes
    index: int = wal.NEXT


ENTRY_CLASSES = [
    *(wal.Entry, wal.etcd.Entry, *json_classes(), Validated, ValidatedData),
    *(Plain, Wrapper, Proxy, FrozenWithMarshal),
]
