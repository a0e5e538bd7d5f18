"""A renamed field is noticed in whichever record it is, and old records that are harmless are not walked each time."""

import warnings
from dataclasses import field, make_dataclass
from typing import Literal
from uuid import UUID, uuid4

import pytest
from pydantic import Field, create_model

import wal
from wal._codec import drift


def model(name, **fields):
    return create_model(name, **fields)


def dataclass(name, **fields):
    return make_dataclass(
        name, [(key, kind) if value is ... else (key, kind, value) for key, (kind, value) in fields.items()]
    )


@pytest.fixture
def walks(monkeypatch):
    """The values that were walked in Python."""
    found, walk = [], drift.DriftCheck._walk
    monkeypatch.setattr(drift.DriftCheck, "_walk", lambda *args: found.append(args[-1]) or walk(*args))
    return found


@pytest.fixture(params=["msgspec", "no msgspec"])
def probes(request, monkeypatch):
    def missing():
        raise ModuleNotFoundError("msgspec")

    if request.param == "no msgspec":
        monkeypatch.setattr(drift, "import_msgspec", missing)


def orders(key, place, gained):
    """Return a class that may have an address, the annotation's value for none, and that for one."""
    address = model("Address", kind=(Literal["address"], "address"), **{key: (str, "")})
    tagged = model("Pickup", kind=(Literal["pickup"], ...), store=(int, ...))
    plain = model("Pickup", store=(int, ...))
    given = address(**{key: "53111"})
    kind, without, with_address = {
        "optional": (address | None, None, given),
        "list": (list[address], [], [given]),
        "dict": (dict[int, address], {}, {1: given}),
        "tagged union": (address | tagged, tagged(kind="pickup", store=1), given),
        "union": (plain | address, plain(store=1), given),
    }[place]
    return model("Order", to=(kind, ...), **({"note": (str, "")} if gained else {})), without, with_address


@pytest.mark.usefixtures("probes")
@pytest.mark.parametrize("gained", [False, True])
@pytest.mark.parametrize("place", ["optional", "list", "dict", "tagged union", "union"])
def test_a_renamed_field_is_noticed_if_only_one_record_has_its_model(place, gained):
    old, without, with_address = orders("zip", place, gained=False)
    datas = wal.JSON(old).encode_many([old(to=each) for each in (without, without, with_address, without)])
    wal.JSON(orders("zip", place, gained)[0]).decode_many(datas)
    with pytest.warns(RuntimeWarning, match="Address was stored with zip, .* without postcode"):
        wal.JSON(orders("postcode", place, gained)[0]).decode_many(datas)


@pytest.mark.parametrize("define", [dataclass, model])
@pytest.mark.parametrize("default", ["constant", "factory"])
def test_old_records_are_walked_once_after_a_class_has_gained_a_field(walks, define, default):
    factory = (Field if define is model else field)(default_factory=lambda: "new")
    line = define("Line", item=(str, ...), note=(str, "new" if default == "constant" else factory))
    codec = wal.JSON(define("Order", lines=(list[line], ...), paid=(bool, False)))
    old = b'{"Order":{"lines":[{"item":"tea"}]}}'
    new = b'{"Order":{"lines":[{"item":"tea","note":"","removed":1}],"paid":true}}'
    for data in [old, new] * 5:
        codec.decode(data)
        codec.decode_many([data] * 3)
    assert len(walks) == 1

    renamed = b'{"Order":{"lines":[{"item":"tea","text":"hot"}]}}'
    with pytest.warns(RuntimeWarning, match="Line was stored with text"):
        codec.decode(renamed)
    codec.decode(renamed)
    assert len(walks) == 2


def test_a_default_that_differs_is_noticed_after_a_harmless_one():
    numbers = iter(range(100))
    codec = wal.JSON(dataclass("Order", note=(str, ""), id=(int, field(default_factory=numbers.__next__))))
    codec.decode(b'{"Order":{"id":1}}')
    with pytest.warns(RuntimeWarning, match="without id, whose default differs"):
        codec.decode(b'{"Order":{}}')


def test_a_warning_that_was_an_error_excuses_nothing():
    codec = wal.JSON(dataclass("Order", line=(dataclass("Line", note=(str, "")), ...), cents=(int, 0)))
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        for _ in range(2):
            with pytest.raises(RuntimeWarning, match="Order was stored with amount"):
                codec.decode(b'{"Order":{"line":{},"amount":1}}')


def test_a_run_without_a_probe_is_not_walked_record_by_record(walks):
    old, without, with_address = orders("zip", "union", gained=False)
    datas = wal.JSON(old).encode_many([old(to=without), old(to=with_address)] * 20)
    wal.JSON(orders("zip", "union", gained=True)[0]).decode_many(datas)
    assert len(walks) <= 2


@pytest.mark.parametrize("define", [model, dataclass])
def test_the_warning_for_a_nested_class_names_each_record_that_needs_an_upgrade(define):
    visit = define("Visit", paths=(int, 0))
    codec = wal.JSON(define("Opened", what=(visit, ...)), define("Closed", what=(list[visit], ...)))
    with pytest.warns(RuntimeWarning, match="^Visit was stored with pages.* give Opened a new name"):
        codec.decode(b'{"Opened":{"what":{"pages":1}}}')
    with pytest.warns(RuntimeWarning, match="^Visit was stored with pages.* give Closed a new name"):
        codec.decode(b'{"Closed":{"what":[{"pages":1}]}}')


def test_the_warning_for_a_volatile_default_in_a_nested_class_names_the_record():
    visit = dataclass("Visit", key=(UUID, field(default_factory=uuid4)))
    with pytest.warns(RuntimeWarning, match="^Visit was stored without key.* or give Closed a new name"):
        wal.JSON(dataclass("Closed", what=(visit, ...))).decode(b'{"Closed":{"what":{}}}')
