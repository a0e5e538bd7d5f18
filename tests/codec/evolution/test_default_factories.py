"""An old record takes the result of a default factory only if that is constant."""

import copy
import cProfile
import getpass
import logging
import os
import platform
import pstats
import random
import socket
import sys
import time
from contextvars import ContextVar
from dataclasses import field, make_dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from functools import cache, partial
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import attrs
import pydantic
import pytest

import wal

STORED = b'{"Order":{"item":"lamp"} }'
REGION = ContextVar("REGION", default="eu")


def read(factory, upgrade=None):
    cls = make_dataclass("Order", [("item", str), ("added", Any, field(default_factory=factory))])
    if upgrade:
        wal.stored_as("Order.2", upgrades={"Order": upgrade})(cls)
    return wal.JSON(cls).decode(STORED).added


def this_year():
    return date.today().year


VARYING = {
    "expiry": lambda: int(time.time()) // 86400 + 30,
    "year": this_year,
    "due date": lambda: (datetime.now(UTC) + timedelta(days=30)).date(),
    "formatted": partial(time.strftime, "%Y"),
    "host": socket.gethostname,
    "platform": platform.node,
    "user": getpass.getuser,
    "process": os.getpid,
    "directory": Path.cwd,
    "environment": lambda: os.environ.get("SHOP_REGION", ""),
    "getenv": partial(os.getenv, "SHOP_REGION"),
    "file": lambda: len(Path(__file__).read_bytes()),
    "context": REGION.get,
    "rare draw": lambda: random.random() < 1e-9,
    "counter": iter(range(1000)).__next__,
}


@pytest.mark.parametrize("name", VARYING)
def test_a_factory_that_varies_is_refused_until_an_upgrade_sets_its_field(name):
    with pytest.raises(wal.RecordTypeError, match=r'lacks Order.added.*, since .* with @wal.stored_as\("Order.2"'):
        read(VARYING[name])
    assert read(VARYING[name], lambda old: {"added": 0, **old}) == 0
    assert sys.getprofile() is None


def logged():
    logging.getLogger("shop").warning("a default is made")
    return 5


CONSTANT = {
    "class": Decimal,
    "list": lambda: ["new"],
    "date": lambda: datetime.fromtimestamp(0, ZoneInfo("Europe/Berlin")),
    "parsed date": lambda: datetime.strptime("2020 +0000", "%Y %z"),
    "path": lambda: Path("data") / "a",
    "logging": logged,
    "cached": cache(this_year),
    "copy of a varying value": partial(copy.deepcopy, this_year()),
}


@pytest.mark.parametrize("name", CONSTANT)
def test_a_constant_factory_gives_its_default(name):
    assert read(CONSTANT[name]) == CONSTANT[name]()


def test_a_factory_may_take_the_other_fields_but_not_the_clock():
    def classes(compute):
        added = attrs.field(default=attrs.Factory(lambda self: compute(self.item), takes_self=True), type=str)
        yield attrs.make_class("Order", {"item": attrs.field(type=str), "added": added})
        added = pydantic.Field(default_factory=lambda fields: compute(fields["item"]))
        yield pydantic.create_model("Order", item=(str, ...), added=(str, added))

    for cls in classes(str.upper):
        assert wal.JSON(cls).decode(STORED).added == "LAMP"
    for cls in classes(lambda item: f"{item} {this_year()}"):
        with pytest.raises(wal.RecordTypeError, match=r"it calls date.today"):
            wal.JSON(cls).decode(STORED)


def test_a_factory_is_not_called_for_a_record_that_has_its_field():
    cls = make_dataclass("Order", [("item", str, field(default_factory=pytest.fail))])
    assert wal.JSON(cls).decode(STORED).item == "lamp"


def test_a_profile_function_stays_set_and_misses_no_call():
    calls, events = [], []

    def factory():
        calls.append(sys.getprofile())
        return 5

    def profile(frame, event, argument):
        if frame.f_code is factory.__code__ and event in ("call", "return"):
            events.append(event)

    sys.setprofile(profile)
    try:
        added, after = read(factory), sys.getprofile()
    finally:
        sys.setprofile(None)
    assert (added, after, {*calls}) == (5, profile, {profile})
    assert events == ["call", "return"] * len(calls)


def test_cprofile_keeps_counting_while_a_factory_is_watched():
    calls = []

    def factory():
        calls.append(1)
        return this_year()

    with cProfile.Profile() as profile:
        with pytest.raises(wal.RecordTypeError, match=r"it calls date.today"):
            read(factory)
        factory()
    assert pstats.Stats(profile).get_stats_profile().func_profiles["factory"].ncalls == str(len(calls))
