"""A recursive ``type`` alias is stored, or refused with advice."""

from dataclasses import dataclass, make_dataclass
from typing import Any

import attrs
import msgspec
import pydantic
import pytest

import wal

type Json = int | list[Json] | dict[str, Json]
type Even = int | list[Odd]
type Odd = str | list[Even]
type Tree[T] = T | list[Tree[T]]
type Advised = int | list[Any]
type Child = int | Branch


@dataclass
class Branch:
    children: list[Child]


@dataclass
class Inner:
    value: Json


class Model(pydantic.BaseModel):
    value: Json


RECURSIVE = {"direct": Json, "mutual": Even, "generic": Tree[int], "nested": list[Inner]}
VALUES = {"direct": [1, {"a": [2]}], "mutual": [[1]], "generic": [1, [2]], "nested": [Inner([1, [2]])]}


def define(kind, annotation, bases=()):
    fields = [("value", annotation), ("index", int)]
    if kind == "struct":
        return wal.LogEntry.register(msgspec.defstruct("Doc", fields, bases=(msgspec.Struct, *bases[:1])))
    if kind == "dataclass":
        return make_dataclass("Doc", fields, bases=bases)
    body = {"__annotations__": dict(fields), "__module__": __name__}
    if kind == "model":
        return type(pydantic.BaseModel)("Doc", (*bases, pydantic.BaseModel), body)
    cls = type(wal.LogEntry)("Doc", bases, body)
    return attrs.define(cls) if kind == "attrs" else pydantic.dataclasses.dataclass(cls)


def store(use, kind, annotation, value, path):
    """Return a record with that value, and what a log gives back for it."""
    cls = define(kind, annotation, (wal.JSONRecord, wal.LogEntry) if use == "entry" else ())
    record = cls(value=value, index=1)
    if use == "entry":
        with wal.WAL.create(path, registry=wal.RecordRegistry(entry=cls)) as log:
            log.save(None, [record])
            return record, log.entry(1)
    if use == "value":
        with wal.open(path, codec=wal.JSON(cls)) as log:
            return record, log[log.append(record)]
    with wal.StateMachine(path, lambda state, event: None, record) as machine:
        machine.update(b"")
        machine.snapshot()
    with wal.StateMachine(path, lambda state, event: None, record) as machine:
        return record, machine.state


each_use = pytest.mark.parametrize("use", ["entry", "value", "state"])


@pytest.mark.one_quick_case
@each_use
@pytest.mark.parametrize("alias", RECURSIVE)
@pytest.mark.parametrize("kind", ["dataclass", "attrs", "struct", "pydantic dataclass"])
def test_msgspec_classes_are_refused_with_advice(memory, use, kind, alias):
    with pytest.raises(wal.RecordTypeError, match=r"cannot be stored: a `type` alias .* typing\.Any"):
        store(use, kind, RECURSIVE[alias], VALUES[alias], memory / "log")


@each_use
@pytest.mark.parametrize("alias", RECURSIVE)
def test_a_pydantic_model_stores_it(memory, use, alias):
    saved, found = store(use, "model", RECURSIVE[alias], VALUES[alias], memory / "log")
    assert found == saved


@each_use
def test_the_advice_works_and_a_class_may_close_the_cycle(memory, use):
    cases = {Advised: [1, [2]], Model: Model(value=[1, [2]]), Child: Branch([1, Branch([])])}
    for number, (annotation, value) in enumerate(cases.items()):
        saved, found = store(use, "dataclass", annotation, value, memory / str(number))
        assert found == saved
