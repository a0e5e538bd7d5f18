"""``wal.StateMachine``: whatever happens, its state is what the events in the log make of it."""

from __future__ import annotations

import math
import os
import random
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import count as numbers
from pathlib import Path
from typing import Any

import pytest

import wal
from support.logs import Interrupt, fork, in_child, logged
from wal._log.log import Log
from wal._log.state_machine import machine as state_machine


@dataclass
class Deposit:
    account: str
    amount: int


@dataclass
class Bank:
    balances: dict[str, int] = field(default_factory=dict)
    events: int = 0


EVENTS = wal.JSON(Deposit)


def deposit(bank: Bank, event: Deposit) -> None:
    """Change the state in place."""
    balance = bank.balances.get(event.account, 0) + event.amount
    if balance < 0:
        raise ValueError("no money")
    bank.balances[event.account] = balance
    bank.events += 1


def count(state: int, event: bytes) -> int:
    """Return a new state."""
    return state + int(event)


def careless(state: dict[str, int], event: bytes) -> None:
    """Change the state, and then refuse the event."""
    state[event.decode()] = 1
    if event == b"bad":
        raise ValueError("too late")


def nothing(state: Any, event: Any) -> None:
    """Leave the state as it is."""


@pytest.fixture
def small_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_machine, "Log", partial(Log, segment_bytes=4096))


def snapshots(path: Path) -> list[Path]:
    return sorted(path.glob("*.snap"))


def damage(file: Path) -> None:
    data = bytearray(file.read_bytes())
    data[-3] ^= 1
    file.write_bytes(data)


@dataclass
class Order:
    paid: bool = False


@dataclass(frozen=True)
class Plan:
    """It cannot change, so it may be in many places."""

    price: int = 1


@dataclass
class Orders:
    plans: list[Plan] = field(default_factory=lambda: [Plan()] * 2)
    all: dict[int, Order] = field(default_factory=dict)
    unpaid: list[Order] = field(default_factory=list)


def test_a_state_with_an_object_in_two_places_gets_no_snapshot(path: Path) -> None:
    """It would come back as two objects, and the next event would change only one of them."""

    def add(orders: Orders, event: bytes) -> None:
        order = Order()
        orders.all[len(orders.all)] = order
        orders.unpaid.append(order if event == b"shared" else Order())

    with wal.StateMachine(path, add, Orders(), snapshot_every=2) as orders:
        with logged() as messages:
            orders.update(b"")
            orders.update(b"")
        assert not messages
        with logged() as messages:
            for _ in range(2):
                orders.update(b"shared")
    assert "Order(paid=False) is in two places" in messages[0]
    assert wal.Snapshotter(path).indexes() == [2]


def test_a_bytearray_in_two_places_gets_no_snapshot(path: Path) -> None:
    @dataclass
    class Buffers:
        first: bytearray = field(default_factory=bytearray)
        second: bytearray = field(default_factory=bytearray)

    def share(buffers: Buffers, event: bytes) -> None:
        buffers.first = buffers.second

    with wal.StateMachine(path, share, Buffers(), snapshot_every=1) as buffers, logged() as messages:
        buffers.update(b"")
    assert "bytearray(b'') is in two places" in messages[0]


def test_the_state_survives(path: Path) -> None:
    for run in range(3):
        with wal.StateMachine(path, deposit, Bank(), codec=EVENTS) as bank:
            assert bank.state.events == run
            assert bank.update(Deposit("alice", 5)) == run + 1
            assert bank.state == Bank({"alice": 5 * run + 5}, run + 1)
    assert [index for index, _ in wal.open(path, "r", codec=EVENTS)] == [1, 2, 3]


def test_apply_can_return_a_new_state(path: Path) -> None:
    for total in 3, 6:
        with wal.StateMachine(path, count, 0, snapshot_every=2) as counter:
            for event in b"0", b"1", b"2":
                counter.update(event)
            assert counter.state == total


def test_a_refused_event_is_not_logged(path: Path) -> None:
    with wal.StateMachine(path, deposit, Bank(), codec=EVENTS) as bank:
        with pytest.raises(ValueError, match="no money"):
            bank.update(Deposit("alice", -1))
        with pytest.raises(wal.RecordTypeError):
            bank.update("no")  # type: ignore[arg-type]
        assert bank.update(Deposit("alice", 1)) == 1


def test_an_event_that_cannot_be_logged_is_not_in_the_state(path: Path) -> None:
    with wal.StateMachine(path, lambda state, event: state + len(event), 0) as machine:
        machine.update(b"123")
        for event in bytes(9_000_000), "text":
            with pytest.raises((wal.EntryTooLargeError, TypeError)):
                machine.update(event)  # type: ignore[arg-type]
            assert machine.state == 3
        assert machine.update(b"4") == 2


def test_a_change_that_apply_made_before_it_raised_does_not_last(path: Path) -> None:
    nothing_yet: dict[str, int] = {}
    with wal.StateMachine(path, careless, nothing_yet, snapshot_every=2) as machine:
        machine.update(b"a")
        with pytest.raises(ValueError, match="too late"):
            machine.update(b"bad")
        with logged() as messages:
            machine.update(b"b")  # saves a snapshot
        assert machine.state == {"a": 1, "b": 1}
        assert "apply has changed the state" in messages[0]
    with wal.StateMachine(path, careless, nothing_yet) as machine:
        assert machine.state == {"a": 1, "b": 1}


class TimeLimit(Exception):
    """Raised by a signal handler, like Celery's ``SoftTimeLimitExceeded``."""


class Limiter:
    def limit(self, *_: object) -> None:
        raise TimeLimit

    __call__ = limit


def time_limit(*_: object) -> None:
    raise TimeLimit


def time_limit_once(*_: object) -> None:
    signal.signal(signal.SIGUSR1, signal.SIG_DFL)
    raise TimeLimit


def time_limit_without_arguments(number: int, frame: object) -> None:
    del number, frame
    raise TimeLimit


def recurse() -> None:
    recurse()


def exhaust() -> None:
    raise MemoryError


@pytest.mark.parametrize("is_caught", [False, True])
@pytest.mark.parametrize(
    "interrupt",
    [
        time_limit,
        time_limit_once,
        time_limit_without_arguments,
        Limiter().limit,
        Limiter(),
        partial(time_limit, 10),
        recurse,
        exhaust,
    ],
    ids=["function", "once", "no arguments", "method", "object", "partial", "RecursionError", "MemoryError"],
)
def test_an_exception_in_the_middle_of_a_change_leaves_the_state_equal_to_the_log(
    path: Path, interrupt: Callable[..., None], is_caught: bool
) -> None:
    """Otherwise, later updates would be checked against a change that is not in the log."""

    def pay(balances: dict[str, int], event: bytes) -> None:
        payer, payee, *is_interrupted = event.decode().split()
        if balances[payer] < 100:
            raise ValueError("no money")
        balances[payee] += 100
        try:
            if is_interrupted and interrupt in (recurse, exhaust):
                interrupt()
            elif is_interrupted:
                signal.raise_signal(signal.SIGUSR1)
        except Exception as error:
            if is_caught:
                raise ValueError("this event is wrong") from error
            raise
        balances[payer] -= 100

    initial = {"ada": 100, "bob": 0}
    before = signal.signal(signal.SIGUSR1, interrupt)
    try:
        with wal.StateMachine(path, pay, initial) as bank:
            for event in b"bob ada", b"ada bob interrupted", b"bob ada":
                with pytest.raises((ValueError, TimeLimit, RecursionError, MemoryError)):
                    bank.update(event)
            assert bank.state == initial
            assert bank.update(b"ada bob") == 1
    finally:
        signal.signal(signal.SIGUSR1, before)
    with wal.StateMachine(path, pay, initial) as bank:
        assert bank.state == {"ada": 0, "bob": 100}


@pytest.mark.parametrize("step", ["encode", "save"])
def test_a_time_limit_during_a_snapshot_ends_the_update(path: Path, monkeypatch: pytest.MonkeyPatch, step: str) -> None:
    def interrupted(*_: object) -> bool:
        signal.raise_signal(signal.SIGUSR1)
        return True

    before = signal.signal(signal.SIGUSR1, time_limit)
    try:
        with wal.StateMachine(path, count, 0, snapshot_every=1) as counter:
            if step == "save":
                monkeypatch.setattr(counter._snapshotter, "save", interrupted)
            else:
                monkeypatch.setattr(counter._state_codec, "same", interrupted)
            with pytest.raises(TimeLimit):
                counter.update(b"1")
            assert counter.state == 1
            monkeypatch.undo()
            assert counter.update(b"1") == 2
    finally:
        signal.signal(signal.SIGUSR1, before)


def test_a_time_limit_while_the_snapshot_is_read_is_not_an_error_of_its_class(path: Path) -> None:
    class Slow:
        def encode(self, value: int) -> bytes:
            return b"%d" % value

        def decode(self, data: bytes) -> int:
            signal.raise_signal(signal.SIGUSR1)
            return int(data)

    before = signal.signal(signal.SIGUSR1, time_limit)
    try:
        with pytest.raises(TimeLimit):
            wal.StateMachine(path, count, 0, state_codec=Slow())
    finally:
        signal.signal(signal.SIGUSR1, before)


def test_refusing_events_does_not_read_the_log_again(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with wal.StateMachine(path, deposit, Bank(), codec=EVENTS) as bank:
        monkeypatch.setattr(bank, "_load", None)
        for number in range(1, 4):
            with pytest.raises(ValueError, match="no money"):
                bank.update(Deposit("alice", -100))
            assert bank.update(Deposit("alice", 1)) == number


def test_apply_must_return_a_state(path: Path) -> None:
    def apply(state: dict[str, int], event: bytes) -> Any:
        return state.setdefault(event.decode(), 1)

    initial: dict[str, int] = {}
    with wal.StateMachine(path, apply, initial) as machine:
        with pytest.raises(TypeError, match=r"apply returned 1\. It must return the new dict"):
            machine.update(b"a")
        assert machine.state == {}


def test_apply_and_replay_get_the_same_event(path: Path) -> None:
    @dataclass
    class Measured:
        value: float

    def keep(state: dict[str, Any], event: Measured) -> None:
        state["last"] = event.value

    initial: dict[str, Any] = {}
    with wal.StateMachine(path, keep, initial, codec=wal.JSON(Measured)) as machine:
        machine.update(Measured(5))
        assert repr(machine.state) == "{'last': 5.0}"


def test_the_initial_state_is_not_changed(path: Path) -> None:
    initial: dict[str, int] = {}
    with wal.StateMachine(path, careless, initial) as machine:
        machine.update(b"a")
    assert initial == {}


def test_apply_cannot_update(path: Path) -> None:
    def update(state: int, event: bytes) -> int:
        machine.update(event)
        return state

    with wal.StateMachine(path, update, 0) as machine:
        with pytest.raises(RuntimeError, match="in the middle of another call"):
            machine.update(b"1")


# ---------------------------------------------------------------------------------------------------- snapshots


def fill(path: Path, number: int) -> None:
    """Add events of about 1 KB, with a snapshot after every tenth, and remove those that are not needed."""
    with wal.StateMachine(path, count, 0, snapshot_every=10, keep_events=False) as counter:
        for _ in range(number):
            counter.update(b"%01000d" % 1)


def test_snapshots_bound_the_log_and_its_recovery(path: Path, small_segments: None) -> None:
    fill(path, 105)
    assert [int(file.stem, 16) for file in snapshots(path)] == [90, 100]
    assert 80 < wal.open(path, "r").first_index <= 91
    applied = []

    def apply(state: int, event: bytes) -> int:
        applied.append(event)
        return count(state, event)

    with wal.StateMachine(path, apply, 0) as counter:
        assert (counter.state, len(applied)) == (105, 5)


def test_events_stay_until_every_consumer_has_them(path: Path, small_segments: None) -> None:
    with wal.consumer(path, "shipper", missing_ok=True) as events:
        fill(path, 105)
        assert [index for index, _ in events.poll()] == list(range(1, 106))
        events.commit()
        events.seek("newest")
        fill(path, 15)
        assert wal.open(path, "r").first_index > 80


def test_a_damaged_snapshot_costs_nothing_but_time(path: Path, small_segments: None) -> None:
    fill(path, 45)
    damage(snapshots(path)[1])
    with wal.StateMachine(path, count, 0) as counter:
        assert counter.state == 45


def test_if_all_snapshots_are_damaged_or_missing_the_state_is_not_guessed(path: Path, small_segments: None) -> None:
    fill(path, 45)
    newest = snapshots(path)[1]
    for file in snapshots(path):
        damage(file)
    with pytest.raises(wal.CorruptionError, match=r"events before \d+ were removed") as caught:
        wal.StateMachine(path, count, 0)
    assert caught.value.path == newest
    for file in snapshots(path):
        file.unlink()
    with pytest.raises(wal.SnapshotNotFoundError, match="there is no intact snapshot"):
        wal.StateMachine(path, count, 0)


def test_damaged_snapshots_do_not_matter_while_the_log_is_complete(path: Path) -> None:
    fill(path, 25)
    for file in snapshots(path):
        damage(file)
    with wal.StateMachine(path, count, 0) as counter:
        assert counter.state == 25


def test_a_snapshot_of_another_log_is_refused(path: Path) -> None:
    fill(path, 25)
    for file in [*path.glob("*.wal"), path / "tail"]:
        file.unlink()
    with pytest.raises(wal.CorruptionError, match="after event 20, but the log ends at event 0"):
        wal.StateMachine(path, count, 0)


def test_a_state_that_a_snapshot_cannot_hold_is_refused_or_logged(path: Path) -> None:
    for initial in defaultdict(int), {"a": (1, 2)}, {"a": {1}}, object():
        with pytest.raises(wal.RecordTypeError, match="cannot be stored"):
            wal.StateMachine(path, nothing, initial)
    assert not path.exists()

    def remember(state: dict[str, Any], event: bytes) -> None:
        state["last"] = (event,)

    empty: dict[str, Any] = {}
    with wal.StateMachine(path, remember, empty, snapshot_every=2) as machine, logged() as messages:
        for _ in range(5):
            machine.update(b"a")
        assert machine.state == {"last": (b"a",)}
    assert len(messages) == 3  # after events 2 and 4, and already after the first one, long before most snapshots
    assert "cannot save a snapshot" in messages[0] and "would come back as" in messages[0]
    assert not snapshots(path)


def test_a_state_that_would_come_back_changed_keeps_its_events(path: Path, small_segments: None) -> None:
    def change(state: dict[str, Any], event: bytes) -> None:
        state["events"] = state.get("events", 0) + 1
        if event == b"grow":
            state["text"] = "x" * 2_000_000  # longer than what is compared while updates wait
        else:
            state.setdefault("stock", Counter())[event.decode()] += 1
            state["place"] = (52.5, 13.4)

    for first in b"lamp", b"grow":
        empty: dict[str, Any] = {}
        log = path / first.decode()
        with wal.StateMachine(log, change, empty, snapshot_every=1) as machine, logged() as messages:
            machine.update(first)
            for _ in range(4):
                machine.update(b"lamp")
            expected = machine.state
        assert messages and all("cannot save a snapshot" in message for message in messages), messages
        with wal.StateMachine(log, change, empty) as machine:
            assert repr(machine.state) == repr(expected)


def test_a_state_with_nan_can_be_saved(path: Path) -> None:
    def measure(state: dict[str, float], event: bytes) -> None:
        state["temperature"] = float(event)

    with wal.StateMachine(path, measure, {"humidity": math.nan}, snapshot_every=1) as machine, logged() as messages:
        machine.update(b"nan")
    assert not messages and len(snapshots(path)) == 1


def test_snapshots_of_a_large_state_are_saved(path: Path, small_segments: None) -> None:
    def change(state: dict[str, Any], event: bytes) -> None:
        state["events"] = state.get("events", 0) + 1
        state["text"] = "x" * 2_000_000

    empty: dict[str, Any] = {}
    with wal.StateMachine(path, change, empty, snapshot_every=2) as machine, logged() as messages:
        for _ in range(9):
            machine.update(b"a" * 1000)
        assert machine.state["events"] == 9
    assert not messages and len(snapshots(path)) == 2
    with wal.StateMachine(path, change, empty) as machine:
        assert machine.state["events"] == 9


def test_a_state_of_any_class_can_have_a_codec_of_its_own(path: Path) -> None:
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
        with wal.StateMachine(path, add, Names(set()), state_codec=NamesCodec(), snapshot_every=1) as machine:
            machine.update(name)
    assert machine.state.names == {"a", "b"}


def test_a_class_that_does_not_fit_the_snapshot_is_named(path: Path) -> None:
    with wal.StateMachine(path, deposit, Bank(), codec=EVENTS, snapshot_every=1) as bank:
        bank.update(Deposit("alice", 5))
    with pytest.raises(wal.RecordTypeError, match="the state after event 1 does not fit its class"):
        wal.StateMachine(path, nothing, [0], codec=EVENTS)


# ------------------------------------------------------------------------------------------------- other processes


def test_a_second_process_learns_who_has_the_state_machine(path: Path) -> None:
    with wal.StateMachine(path, count, 0) as counter:
        code = "import sys, wal; wal.StateMachine(sys.argv[1], max, 0)"
        done = subprocess.run([sys.executable, "-c", code, str(path)], capture_output=True, text=True)
        assert f"the log is locked by process {os.getpid()}" in done.stderr
        assert in_child(lambda: counter.update(b"1")) == "WALClosedError"
        assert in_child(counter.close) == "None"
        assert counter.update(b"1") == 1


def test_nobody_else_appends_events_that_apply_has_not_accepted(path: Path) -> None:
    wal.StateMachine(path, count, 0).close()
    with pytest.raises(wal.WALExistsError, match=r"wal\.StateMachine has made this log"):
        wal.open(path)


# ------------------------------------------------------------------------------------------- failures and crashes


def test_keep_does_not_remove_events_that_are_still_needed(path: Path) -> None:
    with wal.open(path) as log:
        log.append(b"1")
    with wal.StateMachine(path, count, 0, snapshot_every=1) as counter:
        counter.update(b"2")
    with pytest.raises(ValueError, match="a state machine still needs"):
        wal.open(path, keep=wal.Keep(bytes=1_000_000))
    with wal.open(path) as log:
        assert log.append(b"3") == 3


def test_the_state_never_shows_what_is_not_durable(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    begun, go_on = threading.Event(), threading.Event()
    sync = os.fdatasync

    def slow(fd: int) -> None:
        begun.set()
        assert go_on.wait(60)
        sync(fd)

    with wal.StateMachine(path, count, 0) as counter:
        monkeypatch.setattr(os, "fdatasync", slow)
        seen: list[int] = []
        threads = [threading.Thread(target=counter.update, args=(b"1",))]
        threads.append(threading.Thread(target=lambda: seen.append(counter.state)))
        threads[0].start()
        assert begun.wait(60)
        threads[1].start()
        threads[1].join(0.05)
        assert seen == []
        go_on.set()
        for thread in threads:
            thread.join()
        assert seen == [1]


def test_after_a_failed_sync_the_state_is_what_the_log_has(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(fd: int) -> None:
        raise OSError(5, "broken")

    with wal.StateMachine(path, count, 0) as counter:
        counter.update(b"1")
        with monkeypatch.context() as patch:
            patch.setattr(os, "fdatasync", fail)
            with pytest.raises(wal.WALFailedError):
                counter.update(b"1")
        with pytest.raises(wal.WALFailedError):
            assert counter.state
        with pytest.raises(wal.WALFailedError):
            counter.update(b"1")
    with wal.StateMachine(path, count, 0) as counter:
        assert counter.state == wal.open(path, "r").last_index in (1, 2)


@pytest.mark.filterwarnings(
    "ignore::pytest.PytestUnraisableExceptionWarning"
)  # Python loses some while it frees objects
def test_ctrl_c_at_any_place_leaves_the_state_equal_to_the_log(memory: Path) -> None:
    with wal.StateMachine(memory / "log", count, 0, snapshot_every=2) as counter:
        with Interrupt(0) as calls:
            for _ in range(4):
                counter.update(b"1")
    interrupted = 0
    for number in calls.different:
        path = memory / str(number)
        with wal.StateMachine(path, count, 0, snapshot_every=2) as counter:
            try:
                with Interrupt(number):
                    for _ in range(4):
                        counter.update(b"1")
            except KeyboardInterrupt:
                interrupted += 1
            try:
                state = counter.state
            except wal.WALFailedError:
                state = None
            else:
                counter.update(b"1")
        with wal.StateMachine(path, count, 0) as counter:
            assert counter.state == wal.open(path, "r").last_index
            assert state is None or counter.state == state + 1, calls.places[number - 1]
    assert interrupted > 50


def tally(state: dict[str, int], event: bytes) -> None:
    """Count how often each event was applied."""
    name = event.decode()
    state[name] = state.get(name, 0) + 1


def serve(path: Path, pipe: int, first: int) -> None:
    """Update a state machine from several threads, and report each event that is durable."""
    names = numbers(first)
    initial: dict[str, int] = {}
    with wal.StateMachine(path, tally, initial, snapshot_every=100, keep_events=False) as machine:

        def work() -> None:
            while True:
                name = next(names)
                machine.update(b"%d" % name)
                os.write(pipe, b"%d\n" % name)

        threads = [threading.Thread(target=work) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()


def test_all_events_are_kept_by_default(path: Path, small_segments: None) -> None:
    """Also those of a log that ``wal.open`` has made."""
    with wal.StateMachine(path / "new", count, 0, snapshot_every=10) as counter:
        for _ in range(45):
            counter.update(b"%01000d" % 1)
    assert len(list(counter.path.glob("*.wal"))) > 5
    assert len(wal.open(counter.path, "r")) == 45

    with wal.open(path) as log:
        log.extend([b"%d" % number for number in range(100)])
    initial: dict[str, int] = {}
    with wal.StateMachine(path, tally, initial, snapshot_every=10) as machine:
        for number in range(100, 200):
            machine.update(b"%d" % number)
    with wal.open(path) as log:
        assert log.append(b"200") == 201
        assert [int(event) for _, event in log] == list(range(201))
    with wal.StateMachine(path, tally, initial) as machine:
        assert len(machine.state) == 201


@pytest.mark.proof
def test_no_kill_loses_an_event_or_applies_it_twice(
    memory: Path, small_segments: None, effort: Callable[..., int], count: Callable[..., None]
) -> None:
    path, durable, initial = memory / "log", set[str](), dict[str, int]()
    kills = effort(quick=20, full=500, deep=5000)
    rng = random.Random(1)
    for kill in range(kills):
        reading, writing = os.pipe()
        process = fork()
        if process == 0:
            try:
                serve(path, writing, kill * 10**9)
            except BaseException:
                traceback.print_exc()
            finally:
                os._exit(1)
        os.close(writing)
        time.sleep(rng.uniform(0.01, 0.15))
        os.kill(process, 9)
        with os.fdopen(reading) as pipe:
            durable |= {line.strip() for line in pipe if line.endswith("\n")}
        assert os.waitstatus_to_exitcode(os.waitpid(process, 0)[1]) == -9, "the process has failed"
        with wal.StateMachine(path, tally, initial) as machine:
            assert durable <= machine.state.keys()
            assert set(machine.state.values()) <= {1}
            assert len(machine.state) == wal.open(path, "r").last_index
    assert wal.open(path, "r").first_index > 1
    count(kills=kills, events=len(durable))
