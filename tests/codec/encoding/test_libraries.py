"""Each class comes back as its own library would make it, at any depth."""

import datetime
import traceback
from collections import defaultdict, deque
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from enum import Enum
from pathlib import Path, PurePosixPath
from typing import Annotated, Any, Generic, Literal, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import freezegun
import msgspec
import pydantic
import pytest

import wal
from wal._codec.plan import Plan

T = TypeVar("T")


def again(value):
    codec = wal.JSON(type(value))
    return codec.decode(codec.encode(value))


def refusal(value):
    with pytest.raises(wal.RecordTypeError) as error:
        again(value)
    return "".join(traceback.format_exception(error.value.with_traceback(None)))


@pytest.fixture(params=["alone", "in a dataclass", "in a Struct"])
def through(request):
    """Like ``again``, but also as a part of another class."""

    def through(value):
        if request.param == "alone":
            return again(value)
        define = make_dataclass if request.param == "in a dataclass" else msgspec.defstruct
        outer = define("Outer", [("items", dict[int, list[type(value) | None]])])
        return again(outer({1: [value, None]})).items[1][0]

    return through


@attrs.frozen(cache_hash=True)
class Key:
    _name: str
    tags: Any = attrs.field(default=(), converter=frozenset)
    doubled: int = attrs.field(default=1, converter=lambda number: number * 2)
    seconds: int = attrs.field(default=5000, converter=lambda ms: ms // 1000)
    raw: bytes = attrs.field(default="ff", converter=bytes.fromhex)


@pydantic.dataclasses.dataclass
class Priced:
    raw: bytes
    cents: Annotated[int, pydantic.AfterValidator(lambda number: number * 100)] = pydantic.Field(alias="amount")


@pydantic.dataclasses.dataclass
class Split:
    words: Annotated[list[str], pydantic.BeforeValidator(lambda text: text.split())]


@pydantic.dataclasses.dataclass
class Timed:
    seconds: Annotated[int, pydantic.AfterValidator(lambda ms: ms // 1000)]


class Mail(pydantic.BaseModel):
    sender: str = pydantic.Field(alias="from")

    def __init__(self, **fields):
        super().__init__(**fields)


@dataclass
class Change(Generic[T]):
    new: T


@dataclass
class Moved:
    target: Change[Path]
    source: PurePosixPath | None


@dataclass
class Derived:
    text: str

    def __post_init__(self):
        self.length = len(self.text)


VALUES = [
    Key("a", "xyz", 3),
    Priced(b"\xff", amount=5),
    Split("a b"),
    Timed(5000),
    Moved(Change[Path](Path("a/b")), PurePosixPath("c")),
    Derived("abc"),
    Mail(**{"from": "a"}),
]


@pytest.mark.parametrize("value", VALUES, ids=lambda value: type(value).__name__)
def test_a_correct_value_comes_back(through, value):
    back = through(value)
    assert (back, repr(back).count("(")) == (value, repr(value).count("("))
    assert not isinstance(value, Key) or hash(back) == hash(value)


def test_attrs_converts_defaults_and_old_values():
    @attrs.define
    class Span:
        start: int = attrs.field(converter=int, validator=attrs.validators.ge(0))
        end: int = attrs.Factory(lambda self: self.start, takes_self=True)
        tags: set[str] = attrs.field(default=(), converter=set)

    assert wal.JSON(Span).decode(b'{"Span":{"start":"5"}}') == Span(5)
    with pytest.raises(wal.RecordTypeError, match="'start' must be >= 0"):
        wal.JSON(Span).decode(b'{"Span":{"start":-1}}')


def test_pydantic_validates_its_dataclasses():
    @pydantic.dataclasses.dataclass
    class User:
        name: Annotated[str, pydantic.StringConstraints(to_lower=True, max_length=3)]

    assert wal.JSON(User).decode(b'{"User":{"name":"ADA"}}').name == "ADA"
    with pytest.warns(RuntimeWarning, match="validation of name"):
        assert wal.JSON(User).decode(b'{"User":{"name":"grace"}}').name == "grace"


class Address(pydantic.BaseModel, extra="forbid"):
    city: str = "Ulm"
    street: str | None = None


class Patch(pydantic.BaseModel, extra="allow"):
    name: str | None = None
    homes: dict[UUID, Address] = {}


def test_unset_fields_stay_unset(through):
    for patch in Patch(), Patch(name=None, more=1), Patch(homes={UUID(int=1): Address(street=None)}):
        assert through(patch).model_dump(exclude_unset=True) == patch.model_dump(exclude_unset=True)
    data = wal.JSON(Address).encode(Address(street="a"))
    assert data == b'{"Address":{"city":"Ulm","street":"a","__unset__":["city"]} }'


def test_unset_fields_that_cannot_be_stored_are_warned_about():
    with pytest.warns(RuntimeWarning, match="Address will not remember whether these fields were set: city"):
        again(pydantic.RootModel[list[Address]]([Address(street="a")]))


def test_the_settings_of_a_container_are_not_lost():
    class Window(pydantic.BaseModel):
        recent: deque[int] = deque()
        quota: defaultdict[str, int] = defaultdict(lambda: 0)

    assert again(Window(recent=deque([1]))).quota["new"] == 0
    assert "Window.recent.maxlen" in refusal(Window(recent=deque(maxlen=2)))
    assert "Window.quota.default_factory" in refusal(Window(quota=defaultdict(lambda: 50)))


def test_an_attribute_is_not_lost_beside_a_constant_field():
    value = make_dataclass("Put", [("kind", str, field(init=False, default="put"))])()
    assert again(value) == value
    value.author = "someone"
    assert "Put.author is not a field" in refusal(value)


def test_a_slot_that_is_no_field_is_refused():
    base = type("Base", (), {"__slots__": ("token",)})
    value = make_dataclass("Job", [], bases=(base,), slots=True)()
    value.token = 1
    with pytest.raises(wal.RecordTypeError, match=r"Job\.token is not a field"):
        again(value)


def test_a_frozen_clock_can_be_stored():
    def define():
        return make_dataclass("Login", [("at", datetime.datetime), ("days", list[datetime.date])])

    before = define()
    with freezegun.freeze_time("2020-01-01"):
        for cls in before, define():
            value = cls(datetime.datetime.now(datetime.UTC), [datetime.date.today()])
            assert again(value) == value


def test_what_is_unsupported_has_a_way_out():
    with pytest.raises(wal.RecordTypeError, match="make Paid a pydantic model"):
        wal.JSON(make_dataclass("Paid", [("method", Moved | Derived | str)]))
    text = refusal(make_dataclass("Signal", [("samples", list[complex])])([1j]))
    assert "Signal.samples[0]: JSON does not support complex. Store a str" in text
    assert "a number, a list" in text


@pytest.mark.parametrize("plain", [datetime.datetime, datetime.date, datetime.time, datetime.timedelta])
def test_the_advice_for_a_subclass_of_a_date_or_time_works(plain):
    class Subclass(plain):
        pass

    cls = make_dataclass("Timed", [("at", plain)])
    assert refusal(cls(Subclass(1, 2, 3))).endswith(f"Convert it to a plain {plain.__name__}\n")
    assert again(cls(plain(1, 2, 3))) == cls(plain(1, 2, 3))


def test_a_refusal_names_the_field_by_its_path():
    post = make_dataclass("Post", [("text", str), ("changes", list[Change[dict]])])
    assert "Post.changes[1].new['size'] would be read back as [1, 2], not as (1, 2)" in refusal(
        post("word " * 50, [Change({}), Change({"size": (1, 2)})])
    )


@dataclass
class Login:
    user: Any
    secret: Any = field(repr=False)
    role: Literal["admin"] = field(default="admin", repr=False)


class Account(pydantic.BaseModel):
    pin: int = pydantic.Field(0, repr=False)
    _token: str = ""


def test_a_refusal_shows_no_hidden_value():
    secret, private = "".join(["hunter", "2"]), Account()
    private._token = secret
    for value, place in [
        (Login("a", (secret,)), "Login.secret"),
        (Login("a", {secret: (1,)}), "Login.secret[...]"),
        (Login("a", None, secret), "$.role"),
        (Login(Login("a", secret), None), "Login.user"),
        (Account.model_construct(pin=secret), "$.pin"),
        (private, "_token"),
    ]:
        text = refusal(value)
        assert place in text and secret not in text


def test_a_state_may_share_a_frozen_attrs_object(path):
    state = make_dataclass("Bank", [("keys", list[attrs.make_class("Code", [], frozen=True)])])
    shared = state.__annotations__["keys"].__args__[0]()
    wal.StateMachine(path, print, state([shared, shared])).close()


class Color(Enum):
    RED = "red"


@pytest.mark.parametrize(
    "define",
    [
        make_dataclass,
        msgspec.defstruct,
        lambda name, fields: attrs.define(type(name, (), {"__annotations__": dict(fields)})),
    ],
)
def test_ordinary_values_are_not_decoded_when_they_are_stored(define, monkeypatch):
    line = define("Line", [("price", Decimal)])
    fields = {
        "id": (UUID, UUID(int=1)),
        "at": (datetime.datetime, datetime.datetime(2025, 1, 1, tzinfo=ZoneInfo("Europe/Berlin"))),
        "color": (Color, Color.RED),
        "kind": (Literal["a", "b"], "a"),
        "note": (str | None, None),
        "either": (int | str, "5"),
        "pair": (tuple[int, float], (1, 0.5)),
        "lines": (list[line], [line(price=Decimal("1.10"))]),
        "extras": (dict[str, Any], {"a": [1, None]}),
    }
    order = define("Order", [(name, kind) for name, (kind, _) in fields.items()])
    values = [order(**{name: value for name, (_, value) in fields.items()}), line(price=Decimal(1))] * 2
    codec = wal.JSON(order, line)
    monkeypatch.delattr(Plan, "dump_checked")
    assert codec.encode_many(values) == [*map(codec.encode, values)]
    assert codec.decode_many(codec.encode_many(values)) == values


def test_bulk_calls_use_overridden_methods():
    class Reversed(wal.JSON):
        def encode(self, value):
            return super().encode(value)[::-1]

        def decode(self, data):
            return super().decode(data[::-1])

    assert Reversed(int).encode_many([1] * 3) == [b'} 1:"tni"{'] * 3
    assert Reversed(int).decode_many([b'} 1:"tni"{'] * 3) == [1] * 3


def test_a_complete_record_with_converters_is_decoded_without_a_walk(monkeypatch):
    @attrs.define
    class Payment:
        account: str = attrs.field(converter=str.lower)
        amounts: tuple[Decimal, ...] = attrs.field(converter=tuple, default=())

    codec = wal.JSON(Payment)
    assert codec.decode(b'{"Payment":{"account":"ada"}}') == Payment("ada")
    monkeypatch.delattr("wal._codec.decoding.adapter.Adapter.build")
    assert codec.decode(b'{"Payment":{"account":"ada","amounts":["1.5"]}}') == Payment("ada", [Decimal("1.5")])
