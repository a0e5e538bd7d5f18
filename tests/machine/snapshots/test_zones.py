"""A snapshot that would drop a datetime's zone is refused, if adding days would give another offset after a restart."""

import dataclasses
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Annotated, Any
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest

import wal
from support.machines import nothing
from support.shops import order

pytestmark = pytest.mark.filterwarnings("error")


def winter(zone="Europe/London", year=2027):
    return datetime(year, 1, 10, 9, tzinfo=ZoneInfo(zone) if isinstance(zone, str) else zone)


def refused():
    return pytest.raises(wal.RecordTypeError, match="would lose its time zone")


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


@pytest.mark.one_quick_case
@pytest.mark.parametrize("library", ["dataclass", "attrs", "msgspec", "pydantic"])
@pytest.mark.parametrize(("annotation", "wrap"), PLACES.values(), ids=PLACES)
@pytest.mark.parametrize("is_json", [False, True], ids=["default", "JSON"])
def test_a_snapshot_that_would_drop_a_zone_is_refused(path, library, annotation, wrap, is_json):
    cls = state_class(library, annotation)
    with refused():
        restart(path, cls, wrap(winter()), state_codec=wal.JSON(cls) if is_json else None)
    assert not [*path.glob("*.snap")]


@dataclasses.dataclass
class Plan:
    due: datetime | None = None


def postpone(plan, event):
    """The first event sets a time in UTC, and later ones move it by days in London."""
    if plan.due is None:
        plan.due = winter(UTC)
    else:
        plan.due = plan.due.astimezone(winter().tzinfo) + timedelta(event.cents)


def postpone_in_utc(plan, event):
    postpone(plan, event)
    plan.due = plan.due.astimezone(UTC)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("days", [1, 180], ids=["winter", "summer"])
@pytest.mark.parametrize("is_large", [False, True])
def test_each_machine_refuses_it_in_any_season_and_both_remedies_work(shops, monkeypatch, days, is_large):
    if is_large:
        monkeypatch.setattr("wal._machine.snapshots.LARGE_BYTES", 1)
    with shops(postpone, Plan()) as machine:
        machine.update(order())
        machine.snapshot()
        machine.update(order(days))
        with pytest.raises(wal.RecordTypeError, match=r"UTC.*wal\.Pickle\(\)"):
            machine.snapshot()
    assert shops.stored(postpone, Plan()).due.tzinfo is winter().tzinfo
    for apply, options in (postpone_in_utc, {}), (postpone, {"state_codec": wal.Pickle(), "version": 1}):
        with shops(apply, Plan(), **options) as machine:
            machine.snapshot()
        assert shops.stored(nothing, Plan(), **options).due == winter() + timedelta(days)


def test_an_automatic_snapshot_logs_the_refusal_and_keeps_the_events(shops, caplog):
    with shops(postpone, Plan(), snapshot_every=1, keep_events=False) as machine:
        machine.update(order())
        machine.snapshot()  # in asyncio, no automatic snapshot starts while the previous one is being saved
        for _ in range(3):
            machine.update(order())
    assert {record.wal_event for record in caplog.records} == {"snapshot_failed"}
    assert shops.stored(postpone, Plan()).due.tzinfo is winter().tzinfo


class Factory(tzinfo):
    """It needs a date, and knows only one year."""

    def utcoffset(self, moment):
        return timedelta(hours={2027: 1 + (4 <= moment.month <= 10), 2030: 1}[moment.year])


@pytest.mark.parametrize(
    "moment",
    [winter("Europe/Berlin"), winter("Australia/Sydney"), winter("Africa/Casablanca", 2024), winter(Factory())],
    ids=["Berlin", "Sydney", "Casablanca", "own class"],
)
def test_a_pydantic_state_would_lose_any_zone(path, moment):
    with refused():
        restart(path, state_class("pydantic", datetime), moment)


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
def test_a_time_whose_offset_does_not_change_is_accepted(path, moment):
    assert restart(path, state_class("pydantic", datetime), moment) == moment


def test_a_zone_that_is_constant_today_is_refused_for_a_time_when_it_was_not(path):
    moments = [winter("Asia/Shanghai"), winter("Asia/Shanghai", 1988)]
    with refused():
        restart(path, state_class("pydantic", list[datetime]), moments)


def test_a_zone_that_comes_back_is_accepted(path):
    local = Annotated[datetime, pydantic.AfterValidator(lambda moment: moment.astimezone(winter().tzinfo))]
    moment = winter(ZoneInfo.no_cache("Europe/London"))
    assert restart(path / "validator", state_class("pydantic", local), moment).tzinfo.key == "Europe/London"
    with wal.StateMachine(
        path / "pickle", lambda state, _: state.append(moment), [], state_codec=wal.Pickle()
    ) as machine:
        machine.update(b"plan")
        machine.snapshot()
        machine.verify()


@pytest.mark.parametrize("library", ["dataclass", "pydantic"])
def test_a_value_or_an_event_with_a_zone_is_accepted(path, library):
    cls = state_class(library, datetime)
    with wal.StateMachine(path, lambda state, event: state + 1, 0, codec=wal.JSON(cls)) as machine:
        machine.update(cls(due=winter()))
        machine.snapshot()
    assert len([*path.glob("*.snap")]) == 1


def test_a_field_without_a_type_is_refused_too(path):
    with refused():
        restart(path, state_class("dataclass", dict[str, Any]), {"a": winter()})
