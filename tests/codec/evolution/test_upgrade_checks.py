"""An upgrade that omits a field or leaves JSON undecoded. Records of wal 1 warn, and those of format 14 are refused."""

import enum
import itertools
import json
import sys
from collections import deque
from dataclasses import dataclass, field, make_dataclass
from datetime import date
from decimal import Decimal
from http import HTTPStatus
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Generic, NotRequired, TypedDict, TypeVar
from uuid import UUID

import attrs
import msgspec
import pydantic
import pytest

import wal
from support.commands import run

pytestmark = pytest.mark.filterwarnings("error")


class Status(enum.StrEnum):
    OPEN = "open"
    PAID = "paid"


@dataclass
class Line:
    price: Decimal = Decimal(0)


def upgraded(cls, upgrade, *olds):
    codec = wal.JSON(wal.stored_as("New", upgrades={"Old": upgrade})(cls))
    return codec.decode_many([json.dumps({"Old": old}).encode() for old in olds])


def with_default(library, kind, default):
    """Return a class with the field ``value``. A callable default is a factory."""
    how = {"default_factory" if callable(default) else "default": default}
    if library == "dataclass":
        return make_dataclass("Order", [("value", kind, field(**how))])
    if library == "msgspec":
        return msgspec.defstruct("Order", [("value", kind, msgspec.field(**how))])
    if library == "pydantic":
        return pydantic.create_model("Order", value=(kind, pydantic.Field(**how)))
    value = attrs.Factory(default) if callable(default) else default
    return attrs.define(type("Order", (), {"__annotations__": {"value": kind}, "value": value}))


in_each_library = pytest.mark.parametrize("library", ["dataclass", "attrs", "msgspec", "pydantic"])


# ------------------------------------------------------------------------------------------- omitted fields


@pytest.mark.one_quick_case
@in_each_library
@pytest.mark.parametrize(
    ("kind", "default", "stored"),
    [
        (str, "", "secret"),
        (int, 3, 0),
        (bool, True, False),
        (Decimal | None, None, "15"),
        (Status, Status.OPEN, "paid"),
        (dict[str, int], dict, {"secret": 1}),
        (Line, Line, {"price": "15"}),
    ],
)
def test_an_omitted_field_warns_once_and_still_gets_its_default(library, kind, default, stored):
    cls = with_default(library, kind, default)
    with pytest.warns(RuntimeWarning, match=r"has Order\.value, which its upgrade omits") as caught:
        records = upgraded(cls, lambda old: {}, {}, {"value": stored}, {"value": stored}, {})
    assert records == [cls()] * 4
    assert len(caught) == 1
    assert "secret" not in str(caught[0].message)
    with pytest.raises(wal.RecordTypeError, match=r"has Order\.value, which its upgrade omits") as refusal:
        wal.JSON(cls).decode(b'{"Old":%b }' % msgspec.json.encode({"value": stored}))
    assert "secret" not in str(refusal.value)


@in_each_library
@pytest.mark.parametrize("stored", [None, "", "3"])
def test_an_upgrade_may_omit_an_empty_value_or_the_default(library, stored):
    cls = with_default(library, Decimal, Decimal(3))
    assert upgraded(cls, lambda old: {}, {"value": stored}) == [cls()]


def test_an_omitted_field_warns_if_its_default_has_no_json():
    cls = with_default("msgspec", int | msgspec.UnsetType, msgspec.UNSET)
    with pytest.warns(RuntimeWarning, match="which its upgrade omits"):
        upgraded(cls, lambda old: {}, {"value": 5})


def test_one_warning_names_every_omitted_field_and_no_other():
    @dataclass
    class Order:
        cents: int = 0
        added: int = 0
        kept: int = 0
        note: str = ""

    with pytest.warns(RuntimeWarning, match=r"has Order\.cents, Order\.note, which its upgrade omits"):
        upgraded(Order, lambda old: {"kept": old["kept"]}, {"cents": 5, "kept": 6, "note": "urgent"})


class RenamedStruct(msgspec.Struct, rename="camel"):
    unit_price: int = 0


class AliasedModel(pydantic.BaseModel):
    unit_price: int = pydantic.Field(0, alias="unitPrice")


@pytest.mark.parametrize("base", [RenamedStruct, AliasedModel])
def test_an_omitted_field_warns_if_it_was_stored_under_another_key(base):
    cls = type(base)("Order", (base,), {"__module__": __name__})
    with pytest.warns(RuntimeWarning, match=r"has Order\.unit_price, which its upgrade omits"):
        assert upgraded(cls, lambda old: {}, {"unitPrice": 5}) == [cls()]


def test_an_upgrade_may_reset_a_field_under_its_stored_key():
    class Order(msgspec.Struct, rename="camel"):
        unit_price: int = 0

    assert upgraded(Order, lambda old: {**old, "unitPrice": 0}, {"unitPrice": 5}) == [Order(0)]


def test_an_upgrade_may_reset_a_field_under_an_alias():
    class Order(pydantic.BaseModel):
        cents: int = pydantic.Field(0, validation_alias=pydantic.AliasChoices("cents", "amount"))

    assert upgraded(Order, lambda old: {"amount": 0}, {"cents": 5}) == [Order()]


def test_an_upgrade_may_omit_a_field_that_is_no_argument():
    @dataclass
    class Order:
        cents: int
        cache: dict[str, int] = field(init=False, default_factory=dict)

    assert upgraded(Order, lambda old: {"cents": old["cents"]}, {"cents": 5, "cache": {"tax": 1}}) == [Order(5)]


def test_an_upgrade_may_omit_a_field_that_is_no_longer_stored():
    class Order(pydantic.BaseModel):
        cents: int
        token: str = pydantic.Field("", exclude=True)

    assert upgraded(Order, lambda old: {"cents": old["cents"]}, {"cents": 5, "token": "t"}) == [Order(cents=5)]


def test_an_upgrade_may_omit_an_optional_key_of_a_typed_dict():
    class Order(TypedDict):
        cents: int
        note: NotRequired[str]

    assert upgraded(Order, lambda old: {"cents": old["cents"]}, {"cents": 5, "note": "urgent"}) == [{"cents": 5}]


def test_checking_an_omitted_field_does_not_call_its_factory_again():
    serials = itertools.count(1)

    @dataclass
    class Order:
        serial: int = field(default_factory=lambda: next(serials))

    with pytest.warns(RuntimeWarning) as caught:  # one is for the default that differs on each call
        *_, first, second = upgraded(Order, lambda old: {}, *[{"serial": -1}] * 3)
    assert any("has Order.serial, which its upgrade omits" in str(each.message) for each in caught)
    assert second.serial == first.serial + 1


@pytest.mark.parametrize("stored", [5, 1.5, None])
def test_an_upgrade_may_make_a_record_of_a_value_that_is_no_object(stored):
    @dataclass
    class Reading:
        value: float | None
        unit: str = "kg"

    assert upgraded(Reading, lambda old: {"value": old}, stored) == [Reading(stored)]


def test_an_upgrade_may_return_the_array_of_a_positional_class():
    class Reading(msgspec.Struct, array_like=True):
        value: int
        unit: str = "kg"

    with pytest.warns(RuntimeWarning) as caught:
        records = upgraded(Reading, lambda old: [old["value"] * 1000, "kg"], {"value": 5, "unit": "t"})
    assert records == [Reading(5000, "kg")]
    assert ["position" in str(each.message) for each in caught] == [True]


def pop_value(old):
    old.pop("value")
    return old


@in_each_library
@pytest.mark.parametrize("upgrade", [pop_value, lambda old: {**old, "value": 0}])
def test_an_upgrade_may_reset_a_field_on_purpose(library, upgrade):
    cls = with_default(library, int, 0)
    assert upgraded(cls, upgrade, {"value": 5}) == [cls()]


def test_an_upgrade_may_omit_a_derived_field():
    @dataclass
    class WithHook:
        cents: int
        tax: int = field(default_factory=int)

        def __post_init__(self):
            self.tax = self.cents // 10

    @attrs.define
    class WithFactory:
        cents: int
        tax: int = attrs.Factory(lambda self: self.cents // 10, takes_self=True)

    class Model(pydantic.BaseModel):
        cents: int
        tax: int = pydantic.Field(default_factory=lambda data: data["cents"] // 10)

    for cls in WithHook, WithFactory, Model:
        [record] = upgraded(cls, lambda old: {"cents": old["dollars"] * 100}, {"dollars": 10, "tax": 1})
        assert record.tax == 100


def test_an_entry_that_loses_its_index_gets_the_error_and_not_the_warning():
    cls = make_dataclass("Order", [("index", int, 0)], bases=(wal.JSONRecord, wal.LogEntry))
    with pytest.raises(ValueError, match="must keep the index 2"):
        wal.stored_as("New", upgrades={"Old": lambda old: {}})(cls).unmarshal(b'{"Old":{"index":2}}')


def test_an_upgrade_that_returns_an_instance_must_keep_the_index():
    @wal.stored_as("Order.2", upgrades={"Order": lambda old: Order(old["cents"])})
    @dataclass
    class Order(wal.JSONRecord, wal.LogEntry):
        cents: int
        index: int = 0

    with pytest.raises(ValueError, match="must keep the index 2, but has returned 0"):
        Order.unmarshal(b'{"Order":{"cents":5,"index":2}}')


def test_a_field_named_index_is_like_any_other_in_a_hard_state():
    cls = make_dataclass("Position", [("index", int, 0)], bases=(wal.JSONRecord, wal.HardState))
    with pytest.warns(RuntimeWarning, match=r"has Position\.index, which its upgrade omits"):
        wal.stored_as("New", upgrades={"Old": lambda old: {}})(cls).unmarshal(b'{"Old":{"index":2}}')


# ------------------------------------------------------------------------------------------- undecoded JSON


@pytest.mark.one_quick_case
@pytest.mark.parametrize("library", ["dataclass", "attrs", "msgspec"])
@pytest.mark.parametrize(
    ("kind", "raw"),
    [
        (Decimal, "15"),
        (Decimal, 1.5),
        (Status, "paid"),
        (bytes, "aGk="),
        (date | None, "2027-01-01"),
        (tuple[int, int], [1, 2]),
        (dict[int, int], {"7": 2}),
        (dict[str, Decimal], {"secret": "15"}),
        (set[UUID], {str(UUID(int=1))}),
        (frozenset[UUID], frozenset({str(UUID(int=1))})),
        (Line, {"price": "15"}),
        (list[Line], [Line(), Line("15")]),
    ],
)
def test_undecoded_json_in_an_instance_warns_once_and_stays(library, kind, raw):
    cls = with_default(library, kind, None)
    with pytest.warns(RuntimeWarning, match="holds undecoded JSON in value after") as caught:
        records = upgraded(cls, lambda old: cls(raw), {}, {})
    assert [record.value is raw for record in records] == [True, True]
    assert len(caught) == 1
    with pytest.raises(wal.RecordTypeError, match="holds undecoded JSON in value after"):
        wal.JSON(cls).decode(b'{"Old":{} }')


@pytest.mark.one_quick_case
@in_each_library
@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Decimal, Decimal(15)),
        (Path, Path("a")),
        (float, 1),
        (float | None, float("inf")),
        (dict[int, str], {HTTPStatus.OK: "fine"}),
        (set, {date(2027, 1, 1)}),
        (Any, (1, 2)),
        (Any, {7: 2}),
        (dict, {date(2027, 1, 1): Decimal(1)}),
        (Any, object()),
    ],
)
def test_an_instance_may_hold_what_its_class_declares_even_if_json_would_change_it(library, kind, value):
    cls = with_default(library, kind, None)
    assert upgraded(cls, lambda old: cls(value=value), {}) == [cls(value=value)]


def test_undecoded_json_warns_in_an_instance_of_another_listed_class():
    @dataclass
    class Refund:
        amount: Decimal

    @wal.stored_as("Payment.2", upgrades={"Payment": lambda old: Refund(old["amount"])})
    @dataclass
    class Payment:
        amount: str

    with pytest.warns(RuntimeWarning, match="^Refund .* holds undecoded JSON in amount"):
        assert wal.JSON(Payment, Refund).decode(b'{"Payment":{"amount":"15"}}') == Refund("15")


def test_a_value_that_json_would_lose_is_not_called_undecoded():
    @dataclass
    class Order:
        price: Decimal

    def upgrade(old):
        order = Order(Decimal(old["price"]))
        order.source = "an earlier release"
        return order

    [order] = upgraded(Order, upgrade, {"price": "15"})
    assert vars(order) == {"price": Decimal(15), "source": "an earlier release"}


def test_a_class_gets_the_warnings_for_both_mistakes():
    @dataclass
    class Order:
        price: Decimal = Decimal(0)

    with pytest.warns(RuntimeWarning) as caught:
        upgraded(
            Order, lambda old: Order(old["price"]) if old["id"] else {}, *({"id": n, "price": "5"} for n in (0, 1))
        )
    omitted, undecoded = (str(each.message) for each in caught)
    assert "which its upgrade omits" in omitted and "holds undecoded JSON" in undecoded


def test_a_harmless_difference_does_not_hide_undecoded_json_after_it():
    cls = make_dataclass("Order", [("extra", Any), ("price", Decimal)])
    with pytest.warns(RuntimeWarning, match="holds undecoded JSON in price"):
        upgraded(cls, lambda old: cls((1, 2), old["price"]), {"price": "15"})


def test_reading_an_instance_runs_its_hooks_and_converters_once():
    serials = itertools.count(1)

    @dataclass
    class WithHook:
        serial: int = 0

        def __post_init__(self):
            self.serial = next(serials)

    @attrs.define
    class WithConverter:
        serial: int = attrs.field(converter=lambda _: next(serials))

    outer = make_dataclass("Outer", [("inner", WithHook)])
    records = [record.inner for record in upgraded(outer, lambda old: outer(WithHook()), {}, {})]
    records += upgraded(WithHook, lambda old: WithHook(), {}, {})
    records += upgraded(WithConverter, lambda old: WithConverter(0), {}, {})
    assert [record.serial for record in records] == [1, 2, 3, 4, 5, 6]


def test_reading_an_instance_runs_the_hook_of_a_type_variables_bound_once():
    serials = itertools.count(1)

    @dataclass
    class Item:
        serial: int = 0

        def __post_init__(self):
            self.serial = next(serials)

    T = TypeVar("T", bound=Item)

    @dataclass
    class Box(Generic[T]):
        item: T

    assert [box.item.serial for box in upgraded(Box, lambda old: Box(Item()), {}, {})] == [1, 2]


def test_reading_an_instance_runs_the_validators_of_a_model_in_it_once():
    validated = []

    class Customer(pydantic.BaseModel):
        name: str

        @pydantic.field_validator("name")
        @classmethod
        def note(cls, name):
            validated.append(name)
            return name

    @dataclass
    class Order:
        customer: Customer

    upgraded(Order, lambda old: Order(Customer(name=old["name"])), {"name": "ada"}, {"name": "bob"})
    assert validated == ["ada", "bob"]


# ----------------------------------------------------------------------------------------------- wal verify


@pytest.fixture
def verify(tmp_path, monkeypatch):
    """Check a log with one priced entry against a new class. Return the exit code and the output."""
    old = make_dataclass("Old", [("index", int), ("price", Decimal)], bases=(wal.JSONRecord, wal.LogEntry))
    with wal.WAL.create(tmp_path, registry=wal.RecordRegistry(entry=old)) as log:
        log.save(None, [old(1, Decimal(15))])

    def verify(cls, upgrade):
        registry = wal.RecordRegistry(entry=wal.stored_as("New", upgrades={"Old": upgrade})(cls))
        monkeypatch.setitem(sys.modules, "second_release", SimpleNamespace(REGISTRY=registry))
        code, *output = run("verify", str(tmp_path), "--registry", "second_release:REGISTRY", "--strict")
        return code, "".join(output)

    return verify


@pytest.mark.parametrize(
    ("upgrade", "expected_code", "message"),
    [
        (lambda cls, old: old, 0, "no damage"),
        (lambda cls, old: cls(old["index"], Decimal(old["price"])), 0, "no damage"),
        (lambda cls, old: {"index": old["index"]}, 1, "which its upgrade omits"),
        (lambda cls, old: cls(**old), 1, "holds undecoded JSON in price"),
    ],
)
def test_strict_verify_finds_both_mistakes_in_a_class_with_a_hook(verify, upgrade, expected_code, message):
    @dataclass
    class Order(wal.JSONRecord, wal.LogEntry):
        index: int
        price: Decimal = Decimal(0)
        name: str = ""

        def __post_init__(self):
            self.name += "differs in a decoded copy"

    code, output = verify(Order, lambda old: upgrade(Order, old))
    assert code == expected_code
    assert message in output


def test_strict_verify_does_not_call_a_number_undecoded_that_a_hook_has_changed(verify):
    @dataclass
    class Order(wal.JSONRecord, wal.LogEntry):
        index: int
        reads: int = 0

        def __post_init__(self):
            self.reads += 1

    assert verify(Order, lambda old: Order(old["index"]))[0] == 0


def test_strict_verify_accepts_what_a_model_has_validated(verify):
    class Order(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
        index: int
        price: Decimal
        due: date | str

    assert verify(Order, lambda old: Order(due="2027-01-01", **old))[0] == 0


def test_verify_does_not_decode_a_copy_that_could_crash_the_interpreter(verify):
    @dataclass
    class Recent(deque):
        limit: int = 0

        def __post_init__(self):
            self.append(1)

    cls = make_dataclass("Order", [("index", int), ("recent", Recent | None)], bases=(wal.JSONRecord, wal.LogEntry))
    assert verify(cls, lambda old: cls(old["index"], Recent()))[0] == 0
