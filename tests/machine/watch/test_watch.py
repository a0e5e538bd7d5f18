"""The refusal of a change outside ``apply``."""

import asyncio
import itertools
import logging
import os
import re
import signal
import threading
import warnings
from collections import Counter, defaultdict, deque
from collections.abc import Iterable
from contextlib import AsyncExitStack, ExitStack, nullcontext, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any

import attrs
import msgspec
import pydantic
import pytest

import wal
from support.interrupts import time_out_in_handler
from support.logs import HANG
from support.machines import nothing
from support.shops import Shop, careful, order, place, shop_after
from wal._machine import watch
from wal._machine.state import default_codec
from wal._machine.state.default_codec import StateCodec
from wal.stores import MemoryStore


@pytest.fixture
def encodings(monkeypatch):
    """The length of each encoding that the watch has made."""
    lengths, encode = [], StateCodec.encode_unchecked

    def counted(codec, state):
        lengths.append(len(data := encode(codec, state)))
        return data

    monkeypatch.setattr(StateCodec, "encode_unchecked", counted)
    return lengths


def machine_of(initial, apply=nothing, **options):
    return wal.StateMachine(MemoryStore(), apply, initial, **options)


def refused(words="the state was changed without an event"):
    return pytest.raises(wal.WALError, match=re.escape(words))


def cheat(tx):
    tx.state.balances["eve"] = 5
    return "done"


# ---------------------------------------------------------------------------------------- when the state is compared


def test_a_transaction_that_changes_the_state_fails(shops, caplog):
    with shops(careful) as shop:
        with refused() as raised:
            shop.transact(cheat)
        assert str(raised.value) == (
            f"{shop.path}: the state was changed without an event: Shop.balances[...] was added in or before the"
            " transaction cheat. Only events are saved, so that change is dropped. Pass an event to update(), and let"
            " apply make the change"
        )
        assert raised.value.__context__ is None
        assert shop.state == Shop()
        shop.transact(lambda tx: tx.update(order(5, "eve")))
    assert shops.stored() == Shop(1, {"eve": 5}) and not caplog.records


@pytest.mark.one_quick_case
@pytest.mark.parametrize("steps", ["change update", "update change", "update change update", "change raise"])
def test_a_change_is_found_anywhere_in_a_transaction(shops, steps):
    def run(tx, secret):
        for step in steps.split():
            {"change": cheat, "update": lambda tx: tx.update(order()), "raise": lambda _: 1 / 0}[step](tx)

    with shops(careful) as shop:
        with refused("<locals>.run. ") as raised:
            shop.transact(partial(run, secret="hunter2"))
        assert shop.state == Shop()
    assert "hunter2" not in str(raised.value) and shops.stored() == Shop()


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("call", "words"),
    [
        (lambda shop: shop.update(order()), "update()"),
        (lambda shop: shop.transact(place), "the transaction place"),
        (lambda shop: shop.snapshot(), "a snapshot"),
    ],
)
def test_a_change_between_calls_fails_the_next_one_and_is_undone(shops, caplog, call, words):
    with shops(careful) as shop:
        shop.update(order())
        shop.transact(lambda tx: tx.state.balances).clear()
        with refused("Shop.balances[...] was removed") as raised:
            call(shop)
        assert shop.state == shop_after(1)
        call(shop)
        state = shop.state
    assert f"before {words}." in str(raised.value) and not caplog.records
    assert shops.stored() == state


def test_closing_raises_for_a_change_and_releases_the_log(shops, caplog):
    with refused("Shop.balances[...] was removed before close()."), shops(careful) as shop:
        shop.update(order())
        shop.state.balances.clear()
    shop.close()
    assert shops.stored() == shop_after(1) and not caplog.records


def test_closing_only_logs_a_change_if_the_caller_has_an_exception(caplog):
    with pytest.raises(BrokenPipeError), machine_of(shop_after(1)) as shop:
        shop.state.balances.clear()
        raise BrokenPipeError
    [record] = caplog.records
    assert (record.levelno, record.wal_event, record.wal_path) == (logging.ERROR, "state_changed", str(shop.path))
    assert "Shop.balances[...] was removed before close()." in record.getMessage()
    assert record.getMessage().count(str(shop.path)) == 1


@pytest.mark.parametrize("error", [BrokenPipeError, asyncio.CancelledError])
def test_closing_in_asyncio_only_logs_a_change_if_the_caller_has_an_exception(caplog, error):
    async def main():
        async with wal.aio.StateMachine(MemoryStore(), nothing, Shop()) as machine:
            machine.state.orders = 1
            raise error

    with pytest.raises(error):
        asyncio.run(main())
    assert [record.wal_event for record in caplog.records] == ["state_changed"]


@pytest.mark.parametrize("in_a_task", [asyncio.shield, asyncio.gather])
def test_closing_in_another_task_does_not_hide_the_exception_of_its_caller(caplog, in_a_task):
    async def main():
        machine = await wal.aio.StateMachine(MemoryStore(), nothing, Shop())
        try:
            machine.state.orders = 1
            raise BrokenPipeError
        finally:
            await in_a_task(machine.close())

    with pytest.raises(BrokenPipeError):
        asyncio.run(main())
    assert [record.wal_event for record in caplog.records] == ["state_changed"]


def test_closing_does_not_hide_the_exception_of_a_callback_in_an_exit_stack(caplog):
    async def main():
        async with AsyncExitStack() as stack:
            machine = await stack.enter_async_context(wal.aio.StateMachine(MemoryStore(), nothing, Shop()))
            machine.state.orders = 1
            stack.callback(divmod, 1, 0)

    with pytest.raises(ZeroDivisionError):
        asyncio.run(main())
    with pytest.raises(ZeroDivisionError), ExitStack() as stack:
        stack.enter_context(machine_of(Shop())).state.orders = 1
        stack.callback(divmod, 1, 0)
    assert [record.wal_event for record in caplog.records] == ["state_changed"] * 2


def test_a_machine_that_is_reopened_after_a_failed_block_raises_again():
    async def main():
        machine = wal.aio.StateMachine(MemoryStore(), nothing, Shop())
        with suppress(BrokenPipeError):
            async with machine:
                raise BrokenPipeError
        (await machine).state.orders = 1
        await machine.close()

    with pytest.raises(wal.WALError, match="orders"):
        asyncio.run(main())


def test_a_cancelled_close_logs_a_change_and_releases_the_log(path, caplog):
    async def main():
        machine = await wal.aio.StateMachine(path, nothing, Shop())
        machine.state.orders = 1
        closing = asyncio.create_task(machine.close())
        await asyncio.sleep(0)
        closing.cancel()
        with pytest.raises(asyncio.CancelledError):
            await closing
        await machine.close()

    asyncio.run(main())
    assert [record.wal_event for record in caplog.records] == ["state_changed"]
    with wal.StateMachine(path, nothing, Shop()) as machine:
        assert machine.state == Shop()


def test_a_change_does_not_hide_the_failure_of_closing(path, monkeypatch, caplog):
    def close_and_fail(log):
        close(log)
        raise OSError("the disk is gone")

    close = wal.Log.close
    monkeypatch.setattr(wal.Log, "close", close_and_fail)
    with pytest.raises(OSError, match="the disk is gone"), wal.StateMachine(path, nothing, Shop()) as machine:
        machine.state.orders = 1
    assert [record.wal_event for record in caplog.records] == ["state_changed"]


def test_the_advice_of_closing_works():
    with refused("copy it first"), machine_of([2, 1]) as machine:
        machine.state.sort()
    with machine_of([2, 1]) as machine:
        (report := machine.state.copy()).sort()
    assert report == [1, 2]


def test_a_change_in_another_thread_is_reported(local_shops):
    with refused(), local_shops(careful) as shop:
        thread = threading.Thread(target=shop.state.balances.update, args=[{"eve": 5}])
        thread.start()
        thread.join()


def test_watching_continues_after_a_rollback(shops):
    with shops(careful) as shop:
        with pytest.raises(ValueError):
            shop.transact(place, 1, -1)
        shop.update(order())
        with refused():
            shop.transact(cheat)


def test_a_state_that_is_reloaded_after_a_refusal_has_not_been_changed(shops, caplog):
    def apply(shop, event):
        careful(shop, event)
        shop.orders = shops.applied  # a replay gets another number

    with shops(apply) as shop:
        shop.update(order())
        with pytest.raises(ValueError):
            shop.update(order(-1))
        shop.update(order())
    assert [record.wal_event for record in caplog.records] == ["state_reloaded"]


def test_closing_in_asyncio_reports_a_change_although_calls_are_waiting():
    async def main():
        with refused():
            async with wal.aio.StateMachine(MemoryStore(), nothing, Shop()) as machine:
                state, verifying = machine.state, asyncio.create_task(machine.verify())
                await asyncio.sleep(0)
                state.orders = 1
        with suppress(wal.WALError):
            await verifying

    asyncio.run(main())


def test_the_state_of_a_closed_machine_may_be_changed(shops, caplog):
    with shops() as shop:
        state = shop.state
        shop.close()
        state.orders = 1
    assert shops.stored() == Shop() and not caplog.records


def test_closing_does_not_compare_the_state_of_a_running_transaction(caplog):
    def stall(state, event):
        state.orders += 1
        is_inside.set()
        assert may_leave.wait(HANG)

    def update():
        with suppress(wal.WALError):
            machine.update(b"")

    is_inside, may_leave = threading.Event(), threading.Event()
    with machine_of(Shop(), stall) as machine:
        (thread := threading.Thread(target=update)).start()
        assert is_inside.wait(HANG)
    may_leave.set()
    thread.join()
    machine.close()
    assert not caplog.records


# ---------------------------------------------------------------------------------------------------- what is said


def test_repeating_a_refused_call_never_makes_it_succeed(shops, monkeypatch):
    monkeypatch.setattr(watch, "BUDGET_BYTES", 10 * watch.MIN_CHARGE_BYTES)
    monkeypatch.setattr(watch, "LINE_BUDGET_BYTES", 10 * watch.MIN_CHARGE_BYTES)
    with shops(careful) as shop:
        for _ in range(12):
            with refused():
                shop.transact(lambda tx: (tx.update(order()), cheat(tx)))
        assert shop.state == Shop()


def test_repeating_a_change_between_calls_never_makes_it_succeed(shops, monkeypatch):
    monkeypatch.setattr(watch, "BUDGET_BYTES", 10 * watch.MIN_CHARGE_BYTES)
    with shops(careful) as shop:
        for _ in range(12):
            shop.state.orders = 7
            with refused():
                shop.update(order())


@dataclass(frozen=True)
class Seat:
    row: int


@dataclass
class Guest:
    name: str = "Ada"
    bags: list[int] = field(default_factory=lambda: [1, 2])


@dataclass
class Hall:
    count: int = 0
    guests: dict[int, Guest] = field(default_factory=lambda: {1: Guest(), 2: Guest()})
    prices: dict[Seat, int] = field(default_factory=lambda: {Seat(1): 1})
    tags: set[str] = field(default_factory=set)
    other: Any = None


@pytest.mark.parametrize(
    ("statement", "words"),
    [
        ("hall.count += 1", "Hall.count was changed"),
        ("hall.guests[2].name = 'Bob'", "Hall.guests[...].name was changed"),
        ("hall.guests[2].bags.append(3)", "Hall.guests[...].bags was changed"),
        ("hall.guests[2].bags[1] = 3", "Hall.guests[...].bags[1] was changed"),
        ("hall.guests[3] = Guest()", "Hall.guests[...] was added"),
        ("del hall.guests[1]", "Hall.guests[...] was removed"),
        ("hall.guests[1] = hall.guests.pop(1)", "Hall.guests was reordered"),
        ("hall.prices[Seat(1)] = 2", "Hall.prices[...] was changed"),
        ("hall.tags.add('new')", "Hall.tags was changed"),
        # After these, the state cannot be decoded, cannot be encoded, or is no small tree.
        ("hall.count = 'many'", "Hall.count was changed"),
        ("hall.guests[3] = 'Bob'", "Hall.guests[...] was added"),
        ("hall.other = object()", "Hall.other was changed"),
        ("hall.other = hall", "Hall.other was changed"),
        ("hall.guests[1].bags += range(300_000)", "Hall.guests[...].bags was changed"),
    ],
)
def test_the_report_names_the_field(statement, words):
    with refused(f": {words} before"), machine_of(Hall()) as machine:
        exec(statement, globals(), {"hall": machine.state})


class Model(pydantic.BaseModel, extra="allow"):
    seats: dict[str, str] = {}
    visits: Counter[str] = Counter()
    recent: deque[int] = deque([1])


@pytest.mark.parametrize(
    ("statement", "words"),
    [
        ("model.seats = {'A1': 'Ada'}", "Model.seats[...] was added"),
        ("model.visits['home'] += 1", "Model.visits[...] was added"),
        ("model.recent[0] = 2", "Model.recent[0] was changed"),
        ("model.more = 1", "Model.model_extra[...] was added"),
        ("model.seats = {}", None),  # this only marks the field as set
    ],
)
def test_a_change_of_a_model_is_reported_without_a_warning(statement, words):
    outcome = refused(words) if words else nullcontext()
    with warnings.catch_warnings(record=True, action="always") as warned, outcome, machine_of(Model()) as machine:
        exec(statement, {"model": machine.state})
    assert warned == []


@pytest.mark.parametrize("initial", [{"seats": {}}, [[]]])
def test_a_state_that_is_a_bare_container_is_watched(initial):
    with refused(), machine_of(initial) as machine:
        machine.state.clear()


@dataclass
class Vault:
    doors: dict[str, int] = field(default_factory=dict)
    password: str = field(default="secret-1", repr=False)
    tokens: dict[str, int] = field(default_factory=lambda: {"secret-2": 1}, repr=False)
    pins: dict[int, int] = field(default_factory=dict, repr=False)
    filler: str = ""


@pytest.mark.parametrize("filler", [0, 100_000])
@pytest.mark.parametrize(
    ("statement", "words"),
    [
        ("vault.password = 'secret-3'", "Vault.password was changed"),
        ("vault.tokens['secret-2'] = 2", "Vault.tokens[...] was changed"),
        ("vault.tokens['secret' * 100] = 2", "Vault.tokens[...] was added"),
        ("vault.tokens.clear()", "Vault.tokens[...] was removed"),
        ("vault.pins[7] = 1", "Vault.pins[...] was added"),
        ("vault.doors['front'] = 1", "Vault.doors[...] was added"),
    ],
)
def test_the_report_shows_no_key_and_no_value(statement, words, filler):
    with refused(words) as raised, machine_of(Vault(filler="x" * filler)) as machine:
        exec(statement, {"vault": machine.state})
    assert "secret" not in str(raised.value)


def test_a_state_whose_repr_fails_is_reported():
    @attrs.define(repr=False)
    class Shy:
        seats: dict[str, str] = attrs.Factory(dict)

        def __repr__(self):
            raise NotImplementedError

    with refused("Shy.seats[...] was added"), machine_of(Shy()) as machine:
        machine.state.seats["A1"] = "Ada"


# -------------------------------------------------------------------------------------------------- what else happens


def test_reading_a_defaultdict_is_a_change_and_get_is_not():
    class Visits(pydantic.BaseModel):
        pages: defaultdict[str, int] = defaultdict(int)

    with machine_of(Visits()) as machine:
        with refused("Visits.pages[...] was added"):
            machine.transact(lambda tx: tx.state.pages["home"])
        assert machine.transact(lambda tx: tx.state.pages.get("home", 0)) == 0


def test_a_signal_handlers_exception_is_not_replaced_by_the_refusal():
    with machine_of(Shop()) as machine:
        with pytest.raises(TimeoutError):
            machine.transact(lambda tx: (cheat(tx), time_out_in_handler()))
        assert machine.state == Shop()


@pytest.mark.parametrize("value", [object(), 2**70, "text"])
def test_a_state_that_cannot_be_stored_stops_no_call(value):
    with machine_of(Shop(), lambda shop, _: setattr(shop, "orders", value)) as machine:
        machine.update(b"")
        machine.state.balances["eve"] = 1
        assert machine.update(b"") == 2


def test_watching_leaves_a_struct_alone_whose_copy_is_itself():
    class Route(msgspec.Struct, frozen=True):
        stops: tuple[int, ...] = (1, 2)

        def __copy__(self):
            return self

    @attrs.define
    class Depot:
        route: Route = attrs.Factory(Route)

    with machine_of(Depot()) as machine:
        assert machine.state.route.stops == (1, 2)


@pytest.mark.posix("SIGUSR1")
def test_an_exception_of_a_signal_handler_is_not_swallowed(monkeypatch):
    def time_out(*_):
        raise TimeoutError

    previous = signal.signal(signal.SIGUSR1, time_out)
    try:
        with machine_of(Shop()) as machine:
            monkeypatch.setattr(StateCodec, "encode_unchecked", lambda *_: signal.raise_signal(signal.SIGUSR1))
            with pytest.raises(TimeoutError):
                machine.update(b"")
            assert machine.update(b"") == 1
    finally:
        signal.signal(signal.SIGUSR1, previous)


def test_logging_handlers_run_when_the_locks_are_free():
    def emit(record):
        (thread := threading.Thread(target=machine.close)).start()
        thread.join(HANG)
        is_stuck.append(thread.is_alive())

    is_stuck, handler = [], logging.Handler(logging.ERROR)
    handler.emit = emit
    logging.getLogger("wal").addHandler(handler)
    try:
        with suppress(BrokenPipeError), machine_of(Shop()) as machine:
            machine.state.orders = 1
            raise BrokenPipeError
    finally:
        logging.getLogger("wal").removeHandler(handler)
    assert is_stuck == [False]


# ---------------------------------------------------------------------------------- only fields of the default codec


@pytest.mark.parametrize("codec", [wal.JSON(Shop), wal.Pickle()], ids=["JSON", "Pickle"])
def test_another_codec_is_not_watched(codec):
    class Counting:
        calls, decode = 0, staticmethod(codec.decode)

        def encode(self, state):
            self.calls += 1
            return codec.encode(state)

    for state_codec in codec, (counting := Counting()):
        with machine_of(Shop(), state_codec=state_codec) as machine:
            calls = counting.calls
            assert machine.transact(cheat) == "done"
        assert counting.calls == calls


class Sealed(pydantic.BaseModel):
    text: str = "a"

    @pydantic.field_serializer("text")
    def seal(self, text):
        return f"{os.urandom(4).hex()}:{text}"

    @pydantic.field_validator("text")
    @classmethod
    def unseal(cls, text):
        return text.rpartition(":")[2]


@dataclass(eq=False, frozen=True)
class Ticket:
    number: int


@dataclass
class Desk:
    sealed: Sealed = field(default_factory=Sealed)
    weight: float = float("nan")
    waiting: set[Ticket] = field(default_factory=set)
    served: dict[Ticket, int] = field(default_factory=dict)
    count: int = 0

    @cached_property
    def table(self):
        return [[number] for number in range(2 * watch.MAX_CONTAINERS)]

    def apply(self, event):
        self.waiting.add(Ticket(len(self.waiting)))
        self.served[Ticket(len(self.served))] = 1


def test_other_bytes_and_a_filled_cache_are_no_change():
    with refused("Desk.count was changed before close()"), machine_of(Desk(), Desk.apply) as machine:
        for _ in range(3):
            machine.update(b"")
            machine.transact(lambda tx: tx.state.table)
        machine.state.count = 1


@attrs.define
class Index:
    count: int = 0

    @cached_property
    def pattern(self):
        return re.compile("cannot be encoded")


class Dictionary(pydantic.BaseModel):
    count: int = 0
    old: int = pydantic.Field(0, deprecated=True)
    _words: set[int] = {*range(watch.MAX_STATE_BYTES)}

    @cached_property
    def pattern(self):
        return re.compile("cannot be encoded")


@pytest.mark.filterwarnings("ignore::DeprecationWarning")  # opening reads the deprecated field
@pytest.mark.parametrize("cls", [Index, Dictionary])
def test_watching_reads_nothing_but_fields(cls):
    with refused(".count was changed before close()"), machine_of(cls()) as machine:
        with warnings.catch_warnings(record=True, action="always") as warned:
            machine.transact(lambda tx: tx.state.pattern)
        assert warned == []
        machine.state.count = 1


def test_what_the_codec_loses_is_no_change():
    machine = machine_of({"pair": None, "count": 0}, lambda state, _: state.update(pair=(1, 2)))
    with refused("state[...] was changed before close()"), machine:
        machine.update(b"")  # the tuple would come back as a list
        machine.state["count"] = 1


def test_closing_in_asyncio_does_not_encode_without_the_callers_variables():
    key = ContextVar("key", default=0)

    class Safe(pydantic.BaseModel):
        pin: int = 1

        @pydantic.field_serializer("pin")
        def hide(self, pin):
            return str(pin ^ key.get())

        @pydantic.field_validator("pin", mode="before")
        @classmethod
        def reveal(cls, pin):
            return int(pin) ^ key.get() if isinstance(pin, str) else pin

    async def main():
        key.set(7)
        async with wal.aio.StateMachine(MemoryStore(), nothing, Safe()) as machine:
            await machine.update(b"")
        return machine.state.pin

    assert asyncio.run(main()) == 1


# ------------------------------------------------------------------------------------- small trees, within a budget


@pytest.mark.parametrize("size", [10, 20_000])
def test_watching_pauses_with_the_budgets_until_a_new_line_takes_the_state(encodings, size):
    with machine_of(Shop(0, {"x" * size: 0})) as machine:
        for _ in range(2 * watch.BUDGET_BYTES // watch.MIN_CHARGE_BYTES):
            machine.transact(lambda tx: tx.state.orders)
        charges = [max(length, watch.MIN_CHARGE_BYTES) for length in encodings]
        assert sum(charges[: -watch.STEPS]) < watch.BUDGET_BYTES + watch.LINE_BUDGET_BYTES <= sum(charges)
        with refused():
            machine.transact(cheat)


def test_a_change_after_hundreds_of_transactions_is_refused():
    with machine_of(Shop()) as machine:
        for _ in range(300):
            machine.transact(lambda tx: tx.update(b""))
        with refused():
            machine.transact(cheat)


class Link(msgspec.Struct, gc=False):
    next: Any = None


class Lazy(pydantic.BaseModel):
    items: Iterable[int]


@attrs.frozen
class Cell:
    @cached_property
    def neighbors(self):
        return [self]


def cached_cycle(state):
    state.other = dict.fromkeys(Cell().neighbors)


def cycle(state):
    state.other = Link()
    state.other.next = state.other


def doubled(state):
    for _ in range(30):
        state.other = state.other, state.other


def deep(state):
    for _ in range(watch.MAX_DEPTH):
        state.other = [state.other]


NO_SMALL_TREES = {
    "cycle": cycle,
    "cached cycle in a key": cached_cycle,
    "shared": doubled,
    "deep": deep,
    "containers": lambda state: setattr(state, "other", [{} for _ in range(watch.MAX_CONTAINERS)]),
    "items": lambda state: setattr(state, "other", [0] * watch.MAX_STATE_BYTES),
    "text": lambda state: setattr(state, "other", ["x" * 1000] * 1000),
    "iterator": lambda state: setattr(state, "other", Lazy(items=itertools.count())),
    "iterator in a deque": lambda state: setattr(state, "other", deque([iter([1])])),
}


@pytest.mark.parametrize("is_in_apply", [True, False])
@pytest.mark.parametrize("make", NO_SMALL_TREES.values(), ids=NO_SMALL_TREES)
def test_only_a_small_tree_is_encoded(monkeypatch, make, is_in_apply):
    def encode_if_plain(codec, state):
        others.append(type(state.other))
        return encode(codec, state) if state.other is None else b""

    def run(tx):
        tx.update(b"make") if is_in_apply else make(tx.state)
        tx.update(b"")

    others, encode = [], StateCodec.encode_unchecked
    monkeypatch.setattr(StateCodec, "encode_unchecked", encode_if_plain)
    with machine_of(Hall(), lambda hall, event: make(hall) if event else setattr(hall, "other", None)) as machine:
        with nullcontext() if is_in_apply else refused():
            machine.transact(run)
    assert {*others} == {type(None)}


def test_a_large_state_is_encoded_once_and_not_at_all_after_its_snapshot(path, encodings):
    def grow(shop, event):
        shop.balances["\N{EURO SIGN}" * (watch.MAX_STATE_BYTES // 2)] = 1  # only encoding shows that this is too long

    with wal.StateMachine(path, grow, Shop()) as machine:
        for _ in range(4):
            machine.update(b"")
        machine.snapshot()
    assert sum(length > watch.MAX_STATE_BYTES for length in encodings) == 1
    encodings.clear()
    with wal.StateMachine(path, grow, Shop()) as machine:
        assert machine.transact(cheat) == "done"
    assert encodings == []


def test_the_budget_is_charged_for_a_cached_property_that_is_not_encoded(encodings):
    @attrs.define
    class Game:
        points: int = 0

        @cached_property
        def words(self):
            return ["x" * 1000] * 100

    with machine_of(Game(), lambda game, _: setattr(game, "points", 1000)) as machine:  # longer than the initial state
        machine.update(b"")
        size = sum(map(len, machine.state.words))
        encodings.clear()
        machine.transact(lambda tx: [tx.update(b"") for _ in range(100)])
    assert 0 < len([length for length in encodings if length > min(encodings)]) <= watch.BUDGET_BYTES / size


def test_an_attrs_state_with_nothing_but_fields_is_watched_without_a_copy(monkeypatch):
    @attrs.define
    class Bank:
        balances: dict[str, int]

    with machine_of(Bank({})) as machine:
        monkeypatch.setattr(default_codec, "expose_fields", lambda *_: pytest.fail("the state was copied"))
        with refused():
            machine.transact(cheat)
