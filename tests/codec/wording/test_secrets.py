"""Errors get logged, so no refusal shows another field or stored bytes, not even through a chained exception."""

import json
import logging
import traceback
from contextlib import suppress
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from typing import Any
from uuid import UUID, uuid4

import attrs
import msgspec
import pydantic
import pytest

import wal

SECRET = "blue-kettle-9"


def define(library, **fields):
    fields = {"password": str, **fields}
    if library == "pydantic":
        return pydantic.create_model("Account", **{name: (kind, ...) for name, kind in fields.items()})
    if library == "msgspec":
        return msgspec.defstruct("Account", [*fields.items()])
    decorate = {"attrs": attrs.define, "dataclass": dataclass, "pydantic dataclass": pydantic.dataclasses.dataclass}
    return decorate[library](type("Account", (), {"__annotations__": fields, "__module__": __name__}))


@pytest.fixture(params=["dataclass", "attrs", "msgspec", "pydantic", "pydantic dataclass"])
def library(request):
    return request.param


@pytest.fixture(params=["record", "in a dataclass", "in a class with a converter"])
def nest(request):
    """Returns the record for a class, a function that wraps its instance, and one that wraps its JSON."""

    def nest(cls):
        if request.param == "record":
            return cls, lambda value: value, lambda body: body
        body = {"__annotations__": {"inner": cls, "tag": str}, "tag": "a"}
        if request.param == "in a dataclass":
            outer = dataclass(type("Account", (), body))
        else:
            outer = attrs.define(type("Account", (), body | {"tag": attrs.field(default="a", converter=str)}))
        return outer, outer, lambda body: {"inner": body}

    return nest


def assert_hidden(call, *arguments):
    with pytest.raises((wal.WALError, ValueError)) as caught:
        call(*arguments)
    assert SECRET not in "".join(traceback.format_exception(caught.value))


def record(body, name="Account"):
    return json.dumps({name: body}, separators=(",", ":")).encode()[:-1] + b" }"


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("kind", "wrong"), [(int, "x"), (Any, (1, 2)), (Any, object()), (Decimal, 1), (str, "\ud800")])
def test_a_refused_value_shows_no_other_field(library, nest, kind, wrong):
    cls = define(library, age=kind)
    value = cls(password=SECRET, age={Any: None, str: ""}.get(kind, 1))
    (msgspec.structs.force_setattr if library == "msgspec" else object.__setattr__)(value, "age", wrong)
    outer, wrap, _ = nest(cls)
    assert_hidden(wal.JSON(outer).encode, wrap(value))
    assert_hidden(wal.JSON(outer).encode_many, [wrap(value)] * 3)
    assert_hidden(wal.JSON(int).encode, value)
    assert_hidden(wal.JSON(make_dataclass("Loose", [("any", Any)])).encode, [value])


@pytest.mark.one_quick_case
@pytest.mark.parametrize("others", [{}, {"age": "x"}, {"years": 1}, {"age": 1, "token": SECRET}])
def test_a_refused_record_shows_no_stored_value(library, nest, others):
    outer, _, wrap = nest(define(library, age=int))
    data = record(wrap({"password": SECRET, **others}))
    for each in data, data[:-3], data[1:], data.replace(b"Account", b"Other"), data.replace(b':"blue', b':x"blue'):
        assert_hidden(wal.JSON(outer).decode, each)
        assert_hidden(wal.JSON(outer).decode_many, [each] * 3)


def test_an_error_of_pydantic_shows_no_key_of_a_dict():
    assert_hidden(wal.JSON(define("pydantic", ages=dict[str, int])).decode, record({"ages": {SECRET: "x"}}))


@pytest.mark.parametrize(
    "upgrade",
    [
        lambda cls, old: old["missing"],
        lambda cls, old: None,
        lambda cls, old: {**old, "unknown": 1},
        lambda cls, old: {"password": old["password"], "id": old["id"]},
        lambda cls, old: {"password": old["password"], "price": old["price"]},
        lambda cls, old: {**old, "price": []},
        lambda cls, old: cls(**old),
        lambda cls, old: define("pydantic", age=int)(**old),
    ],
)
def test_a_refused_upgrade_shows_no_stored_value(upgrade):
    @wal.stored_as("Account.2", upgrades={"Account": lambda old: upgrade(Account, old)})
    @dataclass
    class Account:
        password: str
        price: Decimal = Decimal(0)
        id: UUID = field(default_factory=uuid4)

    assert_hidden(wal.JSON(Account).decode, record({"password": SECRET, "price": "5", "id": str(UUID(int=1))}))


def test_a_log_shows_no_field_of_a_refused_entry(path):
    def entry(*fields):
        return make_dataclass("Login", [("index", int), *fields], bases=(wal.JSONRecord, wal.LogEntry))

    cls = entry(("password", str), ("age", int))
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=cls)) as log:
        log.save(None, [cls(1, SECRET, 1)])
        for wrong in cls(2, SECRET, "1"), cls(1, SECRET, 2), cls("2", SECRET, 1), entry(("text", str))(2, SECRET):
            assert_hidden(log.save, None, [wrong])
        assert_hidden(log.save, cls(2, SECRET, 1), [])
    for registry in wal.RecordRegistry(entry=entry(("age", int))), wal.RecordRegistry():
        assert_hidden(lambda: wal.read_wal(path, registry=registry))  # noqa: B023


def test_a_worker_logs_no_content_of_a_job_that_it_cannot_decode(path, caplog):
    old, new = define("pydantic"), define("pydantic", age=int)
    with wal.Queue(path, wal.JSON(old)) as queue:
        queue.put(old(password=SECRET))
    with caplog.at_level(logging.DEBUG), wal.Queue(path, wal.JSON(new), attempts=1) as queue:
        with suppress(wal.RecordTypeError), queue.take():
            pytest.fail("the job was decoded")
    with wal.Queue(path, wal.JSON(old)) as queue:
        [failed] = queue.failed()
    assert "age" in failed.error and SECRET not in failed.error + caplog.text
