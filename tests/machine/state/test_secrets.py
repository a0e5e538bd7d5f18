"""No error or logged event shows a key or a value of a state, even in a traceback. Only ``verify`` does."""

import enum
import itertools
import json
import traceback
from collections import Counter
from dataclasses import dataclass, field, make_dataclass
from typing import Literal

import pydantic
import pytest

import wal
from wal.stores import MemoryStore

KEY, VALUE, NUMBER = "s-90ab']-77cd", "v-31ef", 4111_1111
SECRETS = "90ab", "77cd", "31ef", str(NUMBER)


@dataclass
class Sessions:
    calls: dict[str, int] = field(default_factory=dict)
    nested: dict[str, dict[str, int]] = field(default_factory=dict)
    cards: dict[int, float] = field(default_factory=dict)
    roles: dict[Literal["guest"], Literal["guest"]] = field(default_factory=dict)


class Model(pydantic.BaseModel):
    calls: dict[str, int] = {}
    nested: dict[str, dict[str, int]] = {}
    cards: dict[int, float] = {}
    roles: dict[Literal["guest"], Literal["guest"]] = {}


MISTAKES = {
    "wrong value": lambda state: state.calls.update({KEY: VALUE}),
    "converted value": lambda state: state.calls.update({KEY: str(NUMBER)}),
    "wrong key": lambda state: state.cards.update({KEY: 1.0}),
    "converted key": lambda state: state.calls.update({NUMBER: 1}),
    "number as key": lambda state: state.cards.update({NUMBER: VALUE}),
    "no literal": lambda state: state.roles.update(guest=VALUE),
    "no literal key": lambda state: state.roles.update({KEY: "guest"}),
    "subclass": lambda state: state.nested.update({KEY: Counter({VALUE: NUMBER})}),
    "object": lambda state: state.calls.update({KEY: object()}),
    "surrogate": lambda state: state.calls.update({KEY + "\udc80": 1}),
}


def said(error, caplog):
    logged = [f"{record.getMessage()} {getattr(record, 'wal_error', '')}" for record in caplog.records]
    return "".join([*traceback.format_exception(error), *logged])


def assert_is_discreet(text):
    assert not [line for line in text.splitlines() if any(secret in line for secret in SECRETS)]


@pytest.mark.one_quick_case
@pytest.mark.parametrize("cls", [Sessions, Model])
@pytest.mark.parametrize("is_json", [False, True], ids=["default", "JSON"])
@pytest.mark.parametrize("mistake", MISTAKES.values(), ids=MISTAKES)
def test_a_refused_snapshot_shows_no_contents(caplog, cls, is_json, mistake):
    options = {"state_codec": wal.JSON(cls) if is_json else None}
    with wal.StateMachine(MemoryStore(), lambda state, _: mistake(state), cls(), **options) as machine:
        machine.update(b"")
        with pytest.raises(wal.RecordTypeError) as raised:
            machine.snapshot()
    assert caplog.records
    assert_is_discreet(said(raised.value, caplog))


def store_with(state, **options):
    store = MemoryStore()
    with wal.StateMachine(store, lambda *_: wal.NewState(state), type(state)(), **options) as machine:
        machine.update(b"")
        machine.snapshot()
    return store


@dataclass
class Totals:
    total: int = 0


Role = enum.StrEnum("Role", "GUEST")


@pytest.mark.one_quick_case
@pytest.mark.parametrize("annotation", [dict[str, int], dict[int, str], dict[Role, str], dict[str, Role], Totals])
@pytest.mark.parametrize("is_model", [False, True], ids=["dataclass", "pydantic"])
@pytest.mark.parametrize("how", ["same version", "upgrade", "JSON"])
def test_a_snapshot_that_does_not_fit_shows_no_contents(caplog, annotation, is_model, how):
    def define(annotation):
        factory = annotation if annotation is Totals else dict
        if is_model:
            return pydantic.create_model("State", tokens=(annotation, pydantic.Field(default_factory=factory)))
        return make_dataclass("State", [("tokens", annotation, field(default_factory=factory))])

    old, new = define(dict[str, str]), define(annotation)
    store = store_with(old(tokens={KEY: VALUE}), state_codec=wal.JSON(old) if how == "JSON" else None)
    options = {"upgrade": {"version": 1, "upgrades": {0: dict}}, "JSON": {"state_codec": wal.JSON(new)}}.get(how, {})
    with pytest.raises(wal.RecordTypeError) as raised:
        wal.StateMachine(store, max, new(), **options)
    assert_is_discreet(said(raised.value, caplog))


def test_an_upgrade_that_builds_a_model_shows_no_contents(caplog):
    store = store_with({KEY: VALUE})
    with pytest.raises(wal.RecordTypeError, match=r"\$\.calls\[\.\.\.\]") as raised:
        wal.StateMachine(store, max, Model(), version=1, upgrades={0: lambda old: Model(calls=old)})
    assert_is_discreet(said(raised.value, caplog))


def test_a_snapshot_of_another_codec_is_not_quoted(caplog):
    with pytest.raises(wal.RecordTypeError, match="UnicodeDecodeError") as raised:
        wal.StateMachine(store_with({KEY: VALUE}), max, {}, state_codec=json)
    assert_is_discreet(said(raised.value, caplog))


@pytest.mark.parametrize("state", [{NUMBER: 1}, {KEY: (VALUE,)}, {KEY: {NUMBER: 1}}])
def test_a_codec_that_changes_the_state_is_reported_without_contents(caplog, state):
    store_with(state, state_codec=json)
    [record] = caplog.records
    assert record.wal_event == "snapshot_differs"
    assert_is_discreet(record.getMessage())


@pytest.mark.parametrize("options", [{}, {"state_codec": wal.Pickle()}], ids=["default", "Pickle"])
@pytest.mark.parametrize(
    ("change", "words"),
    [
        (lambda state, number: state.calls.update(ada=number), r"calls\['ada'\] would be read back as 1, not as 0"),
        (lambda state, number: state.calls.update({f"user {number}": 1}), "calls would lack the key 'user 0'"),
    ],
)
def test_verify_names_the_key_and_the_values(options, change, words):
    numbers = itertools.count()
    with wal.StateMachine(
        MemoryStore(), lambda state, _: change(state, next(numbers)), Sessions(), **options
    ) as machine:
        machine.update(b"")
        with pytest.raises(wal.WALError, match=words):
            machine.verify()
