"""The usual kinds of timestamp, in the hours around both changes of the clocks."""

import copy
import os
from dataclasses import dataclass, field
from datetime import UTC, datetime, time, timedelta, timezone
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest

import wal

CHANGES = {
    "Europe/Berlin": ("2025-03-30T01:00Z", "2025-10-26T01:00Z"),
    "Europe/London": ("2025-03-30T01:00Z", "2025-10-26T01:00Z"),  # in winter, its offset is that of UTC
    "America/New_York": ("2025-03-09T07:00Z", "2025-11-02T06:00Z"),
    "Australia/Lord_Howe": ("2025-10-04T15:30Z", "2025-04-05T15:00Z"),  # by half an hour
}

# What each call returns at a zoned time, on a host in that zone.
CLOCKS = {
    "now()": lambda now: now.replace(tzinfo=None),
    "now(zone)": lambda now: now,
    "now(UTC)": lambda now: now.astimezone(UTC),
    "now().astimezone()": lambda now: now.astimezone(timezone(now.utcoffset(), now.tzname())),
}


@pytest.fixture(params=CHANGES)
def moments(request):
    changes, zone = map(datetime.fromisoformat, CHANGES[request.param]), ZoneInfo(request.param)
    moments = [(change + step * timedelta(minutes=20)).astimezone(zone) for change in changes for step in range(-4, 5)]
    assert any(moment.fold for moment in moments)
    return moments


@pytest.fixture
def stamps(moments):
    return [clock(moment) for clock in CLOCKS.values() for moment in moments]


@dataclass
class Sale(wal.JSONRecord, wal.LogEntry):
    at: datetime
    hour: time
    index: int = wal.NEXT


@attrs.define
class AttrsSale(wal.JSONRecord, wal.LogEntry):
    at: datetime
    hour: time
    index: int = wal.NEXT


@wal.LogEntry.register
class StructSale(wal.JSONRecord, msgspec.Struct):
    at: datetime
    hour: time
    index: int = wal.NEXT


class ModelSale(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
    at: datetime
    hour: time
    index: int = wal.NEXT


EACH_CLASS = pytest.mark.parametrize("cls", [Sale, AttrsSale, StructSale, ModelSale])


def shown(sales):
    return [(sale.at.isoformat(), sale.hour) for sale in sales]


def save_and_recover(path, entries):
    """Save each entry alone, and then all in one batch."""
    registry = wal.RecordRegistry(entry=type(entries[0]))
    with wal.WAL.create(path, registry=registry) as log:
        for entry in entries:
            log.save(None, [copy.copy(entry)])
        log.save(None, entries)
    log, _, _, recovered = wal.read_wal(path, registry=registry)
    log.close()
    return recovered


@pytest.mark.one_quick_case
@EACH_CLASS
def test_entries_are_saved_in_every_hour(memory, stamps, cls):
    sales = [cls(at=at, hour=at.time()) for at in stamps]
    assert shown(save_and_recover(memory, sales)) == shown(sales) * 2


@pytest.mark.one_quick_case
@EACH_CLASS
def test_values_and_jobs_are_saved_in_every_hour(memory, stamps, cls):
    sales, codec = [cls(at=at, hour=at.time(), index=1) for at in stamps], wal.JSON(cls)
    with wal.open(memory / "log", codec=codec) as log, wal.Queue(memory / "jobs", codec=codec) as queue:
        log.extend(sales)
        for sale in sales:
            queue.put(sale)
    with wal.open(memory / "log", codec=codec) as log, wal.Queue(memory / "jobs", codec=codec) as queue:
        assert shown(value for _, value in log.read()) == shown(sales)
        for sale in sales:
            with queue.take(timeout_s=0) as job:
                assert shown([job]) == shown([sale])


def own_format(dump, load, nonce_bytes):
    """With a nonce, the bytes differ on each call, as they do with encryption."""

    @dataclass
    class Stamp(wal.LogEntry):
        at: datetime
        index: int = wal.NEXT

        def marshal(self):
            return os.urandom(nonce_bytes) + f"{self.index} {dump(self.at)}".encode()

        @classmethod
        def unmarshal(cls, data):
            index, at = data[nonce_bytes:].decode().split()
            return cls(load(at), int(index))

    return Stamp


@pytest.mark.parametrize("nonce_bytes", [0, 12])
@pytest.mark.parametrize(
    "dump, load",
    [
        (datetime.isoformat, datetime.fromisoformat),
        (datetime.timestamp, lambda text: datetime.fromtimestamp(float(text), UTC)),
    ],
    ids=["ISO", "Unix"],
)
def test_an_own_format_that_keeps_the_instant_is_accepted_without_a_warning(memory, moments, dump, load, nonce_bytes):
    cls = own_format(dump, load, nonce_bytes)
    recovered = save_and_recover(memory, [cls(moment) for moment in moments])
    assert [entry.at.timestamp() for entry in recovered] == [moment.timestamp() for moment in moments] * 2


def test_an_own_format_may_have_zoned_times_as_keys(memory, moments):
    cls = own_format(lambda times: min(times).isoformat(), lambda text: {datetime.fromisoformat(text): 1}, 12)
    recovered = save_and_recover(memory / "whole", [cls({moment: 1}) for moment in moments])
    assert [min(entry.at).timestamp() for entry in recovered] == [moment.timestamp() for moment in moments] * 2
    with pytest.raises(wal.RecordTypeError):
        save_and_recover(memory / "changed", [cls({moment: 2}) for moment in moments if moment.fold])


def test_an_own_format_that_confuses_the_two_hours_is_refused(memory, moments):
    cls = own_format(lambda at: at.replace(fold=0).isoformat(), datetime.fromisoformat, 12)
    with pytest.raises(wal.RecordTypeError, match=r"\.at"):
        save_and_recover(memory, [cls(moment) for moment in moments if moment.fold])


@dataclass
class Sales:
    times: list[datetime] = field(default_factory=list)


def exactly(state):
    return [(at.isoformat(), at.fold) for at in state.times]


@pytest.mark.one_quick_case
@pytest.mark.parametrize("takes_snapshot", [False, True])
@pytest.mark.parametrize("events", ["codec", "registry"])
def test_a_machine_has_the_same_times_in_memory_and_after_a_restart(memory, stamps, events, takes_snapshot):
    def open_machine():
        options = {"codec": wal.JSON(Sale)} if events == "codec" else {"registry": wal.RecordRegistry(entry=Sale)}
        return wal.StateMachine(memory, lambda state, sale: state.times.append(sale.at), Sales(), **options)

    if takes_snapshot:  # the default codec of a state stores no other offset
        stamps = [at for at in stamps if at.tzinfo in (None, UTC)]
    with open_machine() as machine:
        for at in stamps:
            machine.update(Sale(at, at.time(), 1 if events == "codec" else wal.NEXT))
        in_memory = exactly(machine.state)
        if takes_snapshot:
            machine.snapshot()
            machine.verify()
    with open_machine() as machine:
        assert exactly(machine.state) == in_memory == [(at.isoformat(), 0) for at in stamps]


@pytest.mark.parametrize("state_codec", [None, wal.JSON(Sales)], ids=["default", "JSON"])
def test_a_snapshot_does_not_lose_a_fold_that_apply_has_computed(memory, state_codec):
    def apply(state, event):
        state.times.append(datetime(2025, 10, 26, 2, 30, fold=1))

    with wal.StateMachine(memory, apply, Sales(), state_codec=state_codec) as machine:
        machine.update(b"sale")
        with pytest.raises(wal.RecordTypeError):
            machine.snapshot()
    with wal.StateMachine(memory, apply, Sales(), state_codec=state_codec) as machine:
        assert exactly(machine.state) == [("2025-10-26T02:30:00", 1)]
