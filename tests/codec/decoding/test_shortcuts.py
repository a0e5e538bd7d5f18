"""The shortcuts for a run give the values, errors and warnings that each value gets alone."""

import dataclasses
import json
import random
import re
import warnings
from collections import Counter
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from enum import StrEnum
from itertools import product
from typing import Any, Union

import attrs
import msgspec
import pydantic
import pytest

import wal
from support.random_classes import BERLIN, KEYS, KINDS, VALID, RandomClasses, assert_same
from wal._codec.exactness.comparison import strict_comparison

RAW = b'1 0 2 1.0 0.5 1e400 18446744073709551616 "1" "1.10" "a" "red" "YWJj" "2025-01-01" "2025-01-01T00:00:00+01:00"'
RAW += b' true null [] [1,"a"] [1,0.5] {} {"1":1}'


def outcome(convert):
    with warnings.catch_warnings(action="error"):  # a warning that raises is not remembered, so both sides see it
        try:
            return convert()
        except (wal.RecordTypeError, Warning) as error:
            return type(error), re.sub(r" at 0x\w+", "", str(error))


def assert_read_as_alone(codec, datas, is_in_order=False):
    """Return whether the records were accepted. ``is_in_order`` says that no field has moved since they were stored."""
    together = outcome(lambda: codec.decode_many(datas))
    alone = outcome(lambda: [codec.decode(data) for data in datas])
    if type(alone) is tuple or type(together) is tuple:
        assert together == alone
        return False
    for one, other in zip(alone, together, strict=True):
        assert_same(one, other)
        if is_in_order or hasattr(one, "__attrs_attrs__"):  # the latter is encoded in the order of its attributes
            assert [*getattr(one, "__dict__", ())] == [*getattr(other, "__dict__", ())]
    return True


def assert_written_as_alone(codec, values):
    alone = outcome(lambda: [codec.encode(value) for value in values])
    assert outcome(lambda: codec.encode_many(values)) == alone
    return type(alone) is list


def stored(codec, values):
    for value in values:
        with suppress(wal.RecordTypeError):
            yield codec.encode(value)


def changed(rng, data):
    """Return a record as another version of its class, or wal 1, might have stored it."""
    [(name, body)] = json.loads(data).items()
    if isinstance(body, dict) and body:
        key, unset = rng.choice([*body]), {key: body[key] for key in body.keys() & {"__unset__"}}
        body = rng.choice(
            [
                {each: body[each] for each in body if each != key},
                {"other": 1} | body,
                {"other" if each == key else each: body[each] for each in body},
                body | {key: rng.choice([None, 1, 1.5, "1", True, [], {}, 2**70, "2025-01-01"])},
                dict(reversed(body.items())),
                {each: body[each] for each in body if each not in unset} | {"x": 1, "__droppable__": ["x"]} | unset,
            ]
        )
    text = json.dumps({name: body}, separators=(",", ":"), ensure_ascii=False)
    return text.encode()[:-1] + rng.choice([b" }", b" }", b"}"])


def field_types():
    rng, plain = random.Random(1), [each for each in VALID if "Meta(" not in repr(each)]  # see ``RandomClasses.union``
    yield from ((each, VALID[each]) for each in VALID)
    yield from ((list[each], [VALID[each]]) for each in VALID)
    yield from ((dict[each, int], [{key: 1} for key in VALID[each] if type(key).__hash__]) for each in KEYS[:-8])
    for one, other in (rng.sample(plain, 2) for _ in range(150)):
        yield Union[one, other], VALID[one] + VALID[other]


@pytest.mark.slow(everywhere=True)
@pytest.mark.filterwarnings("ignore:.*by position")
def test_a_field_of_any_type_is_read_as_alone():
    accepted = Counter()
    for annotation, values in field_types():
        cls = dataclasses.make_dataclass("Record", [("field", annotation)])
        try:
            codec = wal.JSON(cls)
        except wal.RecordTypeError:
            continue
        for data in *stored(codec, map(cls, values)), *(b'{"Record":{"field":%b} }' % raw for raw in RAW.split()):
            accepted[assert_read_as_alone(codec, [data] * 2)] += 1
    assert min(accepted[True], accepted[False]) > 500


@pytest.mark.one_quick_case
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_random_classes_are_read_as_alone(kind):
    accepted = Counter()
    for seed in range(60):
        classes = RandomClasses(rng := random.Random(seed))
        try:
            records = [classes.record(kind, depth=rng.choice([0, 0, 1, 2])) for _ in range(rng.choice([1, 1, 2]))]
            codec = wal.JSON(*(each.annotation for each in records))
            values = [rng.choice(records).make() for _ in range(5)]
        except Exception:  # one of the libraries does not support an annotation
            continue
        if datas := [*stored(codec, values)]:
            runs = [datas, datas[:1] * 3, *([datas[0], datas[0], changed(rng, rng.choice(datas))] for _ in range(6))]
            accepted.update(assert_read_as_alone(codec, run, {*run} <= {*datas}) for run in runs)
    assert min(accepted[True], accepted[False]) > 30


class Swapped(msgspec.Struct, rename={"a": "b", "b": "a"}):
    a: int
    b: int


class Camel(msgspec.Struct, rename="camel", frozen=True, kw_only=True):
    a_b: int = 1
    größe: str


class Tagged(msgspec.Struct, tag=True):
    a: int


@attrs.define
class Private:
    _a: int
    b: str = attrs.field(default="x", validator=attrs.validators.min_len(1))


@attrs.define(slots=False)
class Unslotted:
    a: int
    b: int = 0


@dataclasses.dataclass
class Derived:
    a: int
    b: int = dataclasses.field(init=False)
    größe: str = ""

    def __post_init__(self):
        self.b, self.c = self.a * 2, 1


@dataclasses.dataclass(kw_only=True)
class Keywords:
    a: int = 0
    b: int


@wal.stored_as("Login", droppable=["device"])
class Login(pydantic.BaseModel, extra="forbid"):
    user: str
    device: str = "web"


class Profile(pydantic.BaseModel):
    name: str = ""
    details: Any = None


@dataclasses.dataclass
class Visit:
    profiles: list[Profile]


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    "values",
    [
        [Swapped(1, 2)],
        [Camel(a_b=2, größe="g")],
        [Tagged(1)],
        [Private(1)],
        [Unslotted(1, 2)],
        [Derived(2)],
        [Keywords(b=1)],
        [Swapped(1, 2), Derived(2), Private(1), Tagged(1)],
        [Login(user="ada"), Login(user="bob", device="app")],
        [Profile(name="a"), Profile(details=1), Profile(), Profile(name="a", details={"a": 1, "__unset__": ["name"]})],
        [Profile(name="a"), Login(user="ada")],
        [Visit([Profile(name="a")]), Visit([Profile(), Profile()])],
    ],
    ids=lambda values: "-".join(type(each).__name__ for each in values),
)
def test_classes_with_options_are_read_as_alone(values):
    codec, rng = wal.JSON(*dict.fromkeys(map(type, values))), random.Random(1)
    datas = [*map(codec.encode, values)]
    for one in datas:
        for other in datas:
            assert assert_read_as_alone(codec, [one, one, other], is_in_order=True)
            for _ in range(20):
                assert_read_as_alone(codec, [one, changed(rng, other)])
                assert_read_as_alone(codec, [changed(rng, other)] * 2)


def test_a_member_that_an_enum_creates_on_demand_keeps_its_value():
    class Status(StrEnum):
        OPEN = "open"

        @classmethod
        def _missing_(cls, value):
            member = str.__new__(cls, "unknown")
            member._name_, member._value_ = "UNKNOWN", value
            return member

    codec = wal.JSON(dataclasses.make_dataclass("Ticket", [("status", Status)]))
    assert [each.status.value for each in codec.decode_many([b'{"Ticket":{"status":"new"} }'] * 2)] == ["new"] * 2


def refuse(value):
    raise ValueError("not this one")


HOOKS = [
    lambda value: value,
    lambda value: value * 2,
    lambda value: tuple(value) if type(value) is list else value,
    lambda value: str(value) if isinstance(value, (str, Decimal)) else value,  # these keep the bytes of some values
    lambda value: int(value) if isinstance(value, (int, float)) else value,
    lambda value: [*value] if isinstance(value, (tuple, frozenset)) else value,
    lambda value: value.replace(fold=1) if type(value) is datetime else value,
    refuse,
]


@pytest.mark.one_quick_case
@pytest.mark.parametrize("is_nested", [False, True])
@pytest.mark.filterwarnings("ignore:.*by position")
def test_a_batch_with_post_init_is_written_as_alone(is_nested):
    accepted, hook = Counter(), None

    def post_init(self):
        if hook:
            self.field = hook(self.field)

    for annotation, values in VALID.items():
        cls = dataclasses.make_dataclass("Record", [("field", annotation)], namespace={"__post_init__": post_init})
        outer = dataclasses.make_dataclass("Outer", [("records", list[cls])])
        try:
            codec, hook = wal.JSON(outer if is_nested else cls), None
        except wal.RecordTypeError:
            continue
        records = [outer([cls(each)]) if is_nested else cls(each) for each in values]
        for hook in HOOKS:  # noqa: B007
            accepted.update(assert_written_as_alone(codec, [each] * 3) for each in records)
    assert min(accepted[True], accepted[False]) > 200


@pytest.mark.one_quick_case
@pytest.mark.parametrize("mode", ["before", "after", "wrap", "plain", "model", "serializer"])
def test_a_batch_of_models_with_a_validator_is_written_as_alone(mode):
    accepted, hook = Counter(), None

    def check_model(self):
        self.field = hook(self.field)
        return self

    def check_field(value):
        return hook(value)

    if mode == "model":
        members = {"check": pydantic.model_validator(mode="after")(check_model)}
    elif mode == "wrap":
        members = {"check": pydantic.field_validator("field", mode=mode)(lambda value, inner: hook(inner(value)))}
    elif mode == "serializer":  # it gives different values the same bytes
        members = {"check": pydantic.field_validator("field")(check_field)}
        members["write"] = pydantic.field_serializer("field")(lambda self, value: type(value)())
    else:
        members = {"check": pydantic.field_validator("field", mode=mode)(check_field)}
    for annotation in str, int, float, bool, Any, list, dict, bytes, Decimal:
        body = {"__annotations__": {"field": annotation, "note": str}, "note": "", "__module__": __name__, **members}
        codec = wal.JSON(cls := type("Record", (pydantic.BaseModel,), body))
        for hook, value in product(HOOKS, [*VALID[annotation], (1,), float("nan")]):  # noqa: B007
            unset, given = cls.model_construct(field=value), cls.model_construct(field=value, note="")
            accepted.update(assert_written_as_alone(codec, run) for run in ([unset] * 3, [unset, given, given]))
    assert min(accepted[True], accepted[False]) > 30


def test_a_batch_is_refused_for_an_attribute_that_post_init_does_not_rebuild():
    values = [Derived(1), Derived(2), Derived(3)]
    assert assert_written_as_alone(wal.JSON(Derived), values)
    values[1].c = 2
    assert not assert_written_as_alone(wal.JSON(Derived), values)


def test_a_batch_in_a_state_may_restore_its_zones_in_post_init():
    @dataclasses.dataclass
    class Meeting:
        at: datetime

        def __post_init__(self):
            self.at = self.at.astimezone(BERLIN)

    with strict_comparison():
        assert assert_written_as_alone(wal.JSON(Meeting), [Meeting(datetime(2025, 1, 1, tzinfo=BERLIN))] * 3)
