"""A snapshot that drops a datetime's zone says so once, if adding days gives another offset after a restart."""

import dataclasses
import logging
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Annotated, Any
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest

import wal
from support.shops import order
from wal._codec import zones

pytestmark = pytest.mark.filterwarnings("error")


def winter(zone="Europe/London", year=2027):
    return datetime(year, 1, 10, 9, tzinfo=ZoneInfo(zone) if isinstance(zone, str) else zone)


@pytest.fixture
def reports(monkeypatch, caplog):
    monkeypatch.setattr(zones, "_reported", set())
    return lambda: [each for each in caplog.records if getattr(each, "wal_event", None) == "zone_not_stored"]


def state_class(library, annotation):
    annotation |= None
    if library == "pydantic":
        return pydantic.create_model("Plan", due=(annotation, None))
    if library == "msgspec":
        return msgspec.defstruct("Plan", [("due", annotation, None)])
    decorate = attrs.define if library == "attrs" else dataclasses.dataclass
    return decorate(type("Plan", (), {"__annotations__": {"due": annotation}, "due": None}))


def restart(path, cls, due, **options):
    """Take two snapshots of a state with this field, and return the field after a restart."""
    with wal.StateMachine(path, lambda state, event: cls(due=due), cls(), **options) as machine:
        for _ in range(2):
            machine.update(b"plan")
            machine.snapshot()
    with wal.StateMachine(path, lambda state, event: pytest.fail("there is no snapshot"), cls(), **options) as machine:
        return machine.state.due


class Reminder(pydantic.BaseModel):
    at: datetime


PLACES = {
    "field": (datetime, lambda moment: moment),
    "long list": (list[datetime], lambda moment: [moment.astimezone(UTC)] * 20 + [moment]),
    "key": (dict[datetime, int], lambda moment: {moment: 1}),
    "set": (set[datetime], lambda moment: {moment}),
    "nested": (dict[str, list[tuple[int, datetime]]], lambda moment: {"a": [(1, moment)]}),
    "model": (list[Reminder], lambda moment: [Reminder(at=moment)]),
}


@pytest.mark.parametrize("library", ["dataclass", "attrs", "msgspec", "pydantic"])
@pytest.mark.parametrize(("annotation", "wrap"), PLACES.values(), ids=PLACES)
@pytest.mark.parametrize("is_json", [False, True], ids=["default", "JSON"])
def test_a_dropped_zone_is_logged_once_and_the_snapshot_is_saved(path, reports, library, annotation, wrap, is_json):
    cls = state_class(library, annotation)
    assert restart(path, cls, wrap(winter()), state_codec=wal.JSON(cls) if is_json else None) == wrap(winter())
    [report] = reports()
    assert report.levelno == logging.WARNING and "Europe/London" in report.getMessage()


def test_each_kind_of_machine_logs_it(local_shops, reports):
    cls = state_class("dataclass", datetime)
    with local_shops(lambda state, event: cls(winter()), cls()) as machine:
        machine.update(order())
        machine.snapshot()
    assert len(reports()) == 1


class Factory(tzinfo):
    """It needs a date, and knows only one year."""

    def utcoffset(self, moment):
        return timedelta(hours={2027: 1 + (4 <= moment.month <= 10), 2030: 1}[moment.year])


@pytest.mark.parametrize(
    "moment",
    [winter("Europe/Berlin"), winter("Australia/Sydney"), winter("Africa/Casablanca", 2024), winter(Factory())],
    ids=["Berlin", "Sydney", "Casablanca", "own class"],
)
def test_a_pydantic_state_loses_any_zone(path, reports, moment):
    assert restart(path, state_class("pydantic", datetime), moment).utcoffset() == moment.utcoffset()
    assert len(reports()) == 1


@pytest.mark.parametrize(
    "moment",
    [
        winter(UTC),
        winter(None),
        winter(timezone(timedelta(hours=1))),
        winter("Asia/Tokyo"),
        winter(Factory(), 2030).replace(month=12),
        winter(year=9999).replace(month=12),
    ],
    ids=["UTC", "naive", "offset", "Tokyo", "end of a zone", "end of the calendar"],
)
def test_a_time_whose_offset_does_not_change_is_not_logged(path, reports, moment):
    assert restart(path, state_class("pydantic", datetime), moment) == moment
    assert not reports()


def test_a_zone_that_is_constant_today_is_logged_for_a_time_when_it_was_not(path, reports):
    moments = [winter("Asia/Shanghai"), winter("Asia/Shanghai", 1988)]
    assert restart(path, state_class("pydantic", list[datetime]), moments) == moments
    assert len(reports()) == 1


def test_a_zone_that_comes_back_is_not_logged(path, reports):
    local = Annotated[datetime, pydantic.AfterValidator(lambda moment: moment.astimezone(winter().tzinfo))]
    moment = winter(ZoneInfo.no_cache("Europe/London"))
    assert restart(path / "validator", state_class("pydantic", local), moment).tzinfo.key == "Europe/London"
    with wal.StateMachine(path / "pickle", lambda state, event: [moment], [], state_codec=wal.Pickle()) as machine:
        machine.update(b"plan")
        machine.snapshot()
        machine.verify()
    assert not reports()


@pytest.mark.parametrize("library", ["dataclass", "pydantic"])
def test_a_value_or_an_event_with_a_zone_is_not_logged(path, reports, library):
    cls = state_class(library, datetime)
    with wal.StateMachine(path, lambda state, event: state + 1, 0, codec=wal.JSON(cls)) as machine:
        machine.update(cls(due=winter()))
        machine.snapshot()
    assert not reports()


def test_a_field_without_a_type_logs_it_too(path, reports):
    assert restart(path, state_class("dataclass", dict[str, Any]), {"a": winter()}) == {"a": winter()}
    assert len(reports()) == 1
