"""A refusal names the member that hides a type, and says what to write in place of a sentinel."""

import gc
import sys
import types
from dataclasses import dataclass
from typing import Any

import msgspec
import pydantic
import pytest

import wal

IMPORTS = """
import typing, uuid
from dataclasses import dataclass
from datetime import date
import attrs, msgspec
KEEP = sentinel("KEEP")
TODAY = date(2027, 1, 1)
"""

HEADS = [
    "@dataclass\nclass C:",
    "@dataclass(slots=True)\nclass C:",
    "@attrs.define\nclass C:",
    "class C(msgspec.Struct):",
]


@pytest.fixture
def define(monkeypatch):
    def define(source):
        monkeypatch.setitem(sys.modules, "program", module := types.ModuleType("program"))
        exec(IMPORTS + source, vars(module))
        return module.value

    # ``slots=True`` replaces a dataclass. Once the original is collected, its members no longer hide anything.
    gc.disable()
    yield define
    gc.enable()


def refusals(value, path):
    for store in (
        lambda: wal.JSON(type(value)).encode(value),
        lambda: wal.StateMachine(path, lambda *_: None, value).close(),
    ):
        with pytest.raises(wal.RecordTypeError) as caught:
            store()
        yield str(caught.value)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("head", HEADS)
@pytest.mark.parametrize(
    ("name", "body", "argument"),
    [
        ("list", "a: list[str]\n def list(self): ...", "[]"),
        ("list", "a: 'list[str]'\n def list(self): ...", "[]"),
        ("list", "a: list[str]\n date: date | None = None\n def list(self): ...", "[]"),
        ("date", "a: date\n def date(self): ...", "TODAY"),
        ("date", "a: dict[str, date]\n @property\n def date(self): ...", "{}"),
        ("uuid", "a: uuid.UUID\n @classmethod\n def uuid(cls): ...", "uuid.uuid4()"),
        ("date", "date: date | None = None", "TODAY"),
        ("date", "date: date = None", "TODAY"),
        ("date", "a: date\n date: str = '1 May'", "TODAY"),
    ],
)
def test_a_member_that_hides_a_type_is_named(define, path, head, name, body, argument):
    for message in refusals(define(f"{head}\n {body}\nvalue = C({argument})"), path):
        assert f"`{name}` means C.{name}" in message


@pytest.mark.parametrize("outer", ["class D:\n inner: C | None = None", "class D(C): ..."])
def test_a_member_of_a_nested_class_or_a_base_class_is_named(define, path, outer):
    source = f"@dataclass\nclass C:\n a: set[int] = None\n def set(self): ...\n@dataclass\n{outer}\nvalue = D()"
    assert all("`set` means C.set" in message for message in refusals(define(source), path))


@pytest.mark.parametrize("head", HEADS[:3])
@pytest.mark.parametrize("other", ["b: Undefined = 1", "b: int = 'text'", "b: typing.Literal['list'] = 1"])
def test_a_field_that_only_has_the_name_of_its_type_is_not_blamed(define, path, head, other):
    value = define(f"{head}\n date: date | None\n {other}\n def list(self): ...\nvalue = C(TODAY)")
    assert not any("hides" in message for message in refusals(value, path))


@pytest.mark.parametrize("head", HEADS)
def test_another_name_for_a_hidden_type_works(define, head):
    value = define(f"Titles = list[str]\n{head}\n a: Titles\n def list(self): ...\nvalue = C(['a'])")
    codec = wal.JSON(type(value))
    assert codec.decode(codec.encode(value)) == value


KEEP = sentinel("KEEP")


@dataclass
class Annotated:
    email: str | KEEP | None = KEEP


@dataclass
class OnlyDefault:
    email: str = KEEP


class Untyped(pydantic.BaseModel):
    email: Any = KEEP


@pytest.mark.parametrize("cls", [Annotated, OnlyDefault, Untyped])
def test_a_sentinel_gets_advice(cls, path):
    for message in refusals(cls(), path):
        assert "`| msgspec.UnsetType = msgspec.UNSET`" in message
        assert "`| pydantic.MISSING = pydantic.MISSING`" in message


@dataclass
class Unset:
    email: str | msgspec.UnsetType | None = msgspec.UNSET


class Missing(pydantic.BaseModel):
    email: str | pydantic.MISSING | None = pydantic.MISSING


@pytest.mark.parametrize("cls", [Unset, Missing])
def test_the_advice_for_a_sentinel_works(cls, path):
    for value in cls(email="a"), cls(email=None), cls():
        with wal.StateMachine(path, lambda _, new: new, cls(), codec=wal.JSON(cls)) as machine:
            machine.update(value)
            machine.snapshot()
        with wal.StateMachine(path, lambda _, new: new, cls(), codec=wal.JSON(cls)) as machine:
            assert machine.state == value
            machine.verify(rebuild=True)
