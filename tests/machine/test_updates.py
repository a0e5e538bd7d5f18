"""``wal.StateMachine``: behavior that every backend shares."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import pytest

import wal
from support.machines import EVENTS, Bank, Deposit, careless, count, deposit, nothing, tally
from support.shops import order


def test_the_state_survives(any_backend) -> None:
    for run in range(3):
        with wal.StateMachine(any_backend(), deposit, Bank(), codec=EVENTS) as bank:
            assert bank.state.events == run
            assert bank.update(Deposit("alice", 5)) == run + 1
            assert bank.state == Bank({"alice": 5 * run + 5}, run + 1)
    assert [index for index, _ in wal.open(any_backend(), "r", codec=EVENTS)] == [1, 2, 3]


def test_apply_can_return_a_new_state(backend) -> None:
    for total in 3, 6:
        with wal.StateMachine(backend(), count, 0, snapshot_every=2) as counter:
            for event in b"0", b"1", b"2":
                counter.update(event)
            assert counter.state == total


@pytest.mark.parametrize("unit", [1, [1]], ids=repr)
def test_a_new_state_that_is_zero_or_empty_is_not_ignored(shops, unit):
    def repeat(state, event):
        return wal.NewState(unit * event.cents) if unit == [1] else unit * event.cents

    with shops(repeat, unit) as machine:
        machine.update(order(0))
        assert machine.state == unit * 0
    assert shops.stored(repeat, unit) == unit * 0


def test_an_event_that_is_too_large_gets_advice_that_a_machine_can_follow(shops):
    advice = "split it.*a state machine cannot$" if shops.has_records else "split it$"
    with shops() as shop:
        with pytest.raises(wal.EntryTooLargeError, match=advice):
            shop.update(order(account="x" * 10_000_000))
        assert shop.update(order()) == 1


def test_a_refused_event_is_not_logged(backend) -> None:
    with wal.StateMachine(backend(), deposit, Bank(), codec=EVENTS) as bank:
        with pytest.raises(ValueError, match="no money"):
            bank.update(Deposit("alice", -1))
        with pytest.raises(wal.RecordTypeError):
            bank.update("no")
        assert bank.update(Deposit("alice", 1)) == 1


def test_an_event_that_cannot_be_logged_is_not_in_the_state(backend) -> None:
    with wal.StateMachine(backend(), lambda state, event: state + len(event), 0) as machine:
        machine.update(b"123")
        for event in bytes(9_000_000), "text":
            with pytest.raises((wal.EntryTooLargeError, TypeError)):
                machine.update(event)
            assert machine.state == 3
        assert machine.update(b"4") == 2


def test_apply_must_return_a_state(backend) -> None:
    def apply(state: dict[str, int], event: bytes) -> Any:
        return state.setdefault(event.decode(), 1)

    initial: dict[str, int] = {}
    with wal.StateMachine(backend(), apply, initial) as machine:
        with pytest.raises(TypeError, match=r"apply returned this int\. It must return the new dict"):
            machine.update(b"a")
        assert machine.state == {}


def test_apply_and_replay_get_the_same_event(backend) -> None:
    @dataclass
    class Measured:
        value: float

    def keep(state: dict[str, Any], event: Measured) -> None:
        state["last"] = event.value

    initial: dict[str, Any] = {}
    with wal.StateMachine(backend(), keep, initial, codec=wal.JSON(Measured)) as machine:
        machine.update(Measured(5))
        assert repr(machine.state) == "{'last': 5.0}"


def test_the_initial_state_is_not_changed(backend) -> None:
    initial: dict[str, int] = {}
    with wal.StateMachine(backend(), careless, initial) as machine:
        machine.update(b"a")
    assert initial == {}


def test_apply_cannot_update(backend) -> None:
    def update(state: int, event: bytes) -> int:
        machine.update(event)
        return state

    with wal.StateMachine(backend(), update, 0) as machine:
        with pytest.raises(RuntimeError, match="in the middle of another call"):
            machine.update(b"1")


def test_a_state_of_any_class_can_have_a_codec_of_its_own(backend) -> None:
    class Names:
        def __init__(self, names: set[str]) -> None:
            self.names = names

    class NamesCodec:
        def encode(self, value: Names) -> bytes:
            return " ".join(sorted(value.names)).encode()

        def decode(self, data: bytes) -> Names:
            return Names(set(data.decode().split()))

    def add(state: Names, event: bytes) -> None:
        state.names.add(event.decode())

    for name in b"a", b"b":
        with wal.StateMachine(backend(), add, Names(set()), state_codec=NamesCodec(), snapshot_every=1) as machine:
            machine.update(name)
    assert machine.state.names == {"a", "b"}


def test_a_class_that_does_not_fit_the_snapshot_is_named(backend) -> None:
    with wal.StateMachine(backend(), deposit, Bank(), codec=EVENTS, snapshot_every=1) as bank:
        bank.update(Deposit("alice", 5))
    with pytest.raises(wal.RecordTypeError, match="the state after event 1 does not fit its class"):
        wal.StateMachine(backend(), nothing, [0], codec=EVENTS)


def test_all_events_are_kept_by_default(backend, small_segments: None) -> None:
    """Also those of a log that ``wal.open`` has made."""
    with wal.open(backend()) as log:
        log.extend([b"%d" % number for number in range(100)])
    initial: dict[str, int] = {}
    with wal.StateMachine(backend(), tally, initial, snapshot_every=10) as machine:
        for number in range(100, 200):
            machine.update(b"%01000d" % number)
    with wal.open(backend()) as log:
        assert log.append(b"200") == 201
        assert [int(event) for _, event in log] == list(range(201))
    with wal.StateMachine(backend(), tally, initial) as machine:
        assert len(machine.state) == 201


def test_events_stay_until_every_consumer_has_them(backend, small_segments):
    with (
        wal.consumer(backend(), "shipper", missing_ok=True) as events,
        wal.StateMachine(backend(), count, 0, snapshot_every=10, keep_events=False) as counter,
    ):
        for _ in range(105):
            counter.update(b"%01000d" % 1)
        assert [index for index, _ in events.poll()] == list(range(1, 106))
        events.commit(105)
        for _ in range(15):
            counter.update(b"%01000d" % 1)
    assert wal.open(backend(), "r").first_index > 80


def test_nobody_else_appends_events_that_apply_has_not_accepted(backend):
    wal.StateMachine(backend(), count, 0).close()
    with pytest.raises(wal.WALExistsError, match=r"wal\.StateMachine"):
        wal.open(backend())
