"""``StateReader`` while the owner, other threads, signals and forks get in its way."""

import itertools
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context

import pytest

import wal
from support.failing_store import FailingStore
from support.interrupts import Interrupt
from support.logs import HANG
from support.machines import count
from support.processes import in_child
from support.shops import Gate, Shops, order, place
from support.waiting import wait_until
from wal._disk.files import OperatingSystem
from wal._machine.reading import reader as reading

FORMS = [(kind, where) for kind in ("records", "values") for where in ("directory", "store")]


def note(amounts, event):
    amounts.append(event.cents)


class Moments(OperatingSystem):
    """Calls ``action`` at the chosen ``moments``: when a reader opens or lists a file, or reads an object."""

    def __init__(self):
        self.count, self.moments, self.action = 0, (), None
        self._is_acting = False

    def tick(self):
        if self.action is not None and not self._is_acting:
            self.count += 1
            if self.count in self.moments:
                self._is_acting = True
                self.action()
                self._is_acting = False

    def open(self, path, flags):
        self.tick()
        return super().open(path, flags)

    def listdir(self, path):
        self.tick()
        return super().listdir(path)

    def reader(self, shops, apply=note):
        if shops.is_local:
            return shops.reader(apply, [], fs=self)
        shops.location.on_read = self.tick
        return shops.reader(apply, [])


def save_snapshots(machine, times):
    for _ in range(times):
        machine.update(order(len(machine.state), "a" * 3000))
        machine.snapshot()
    machine.update(order(len(machine.state)))


@pytest.mark.slow
@pytest.mark.usefixtures("small_segments")
@pytest.mark.parametrize("keep_events", [True, False])
@pytest.mark.parametrize("form", FORMS, ids="-".join)
def test_the_owner_may_remove_snapshots_and_events_at_any_moment(form, keep_events, memory, caplog):
    for moment in itertools.count(1):
        shops, moments = Shops("blocking", *form, memory / str(moment)), Moments()
        with shops(note, [], keep_events=keep_events) as machine:
            save_snapshots(machine, 2)
            moments.moments, moments.action = [moment], lambda machine=machine: save_snapshots(machine, 3)
            with moments.reader(shops) as reader:
                action, moments.action = moments.action, None
                save_snapshots(machine, 0)
                moments.action, acknowledged = action, len(machine.state)
                found = reader.peek(list)
            moments.action = None
            assert len(found) >= acknowledged and found == machine.state[: len(found)] and not caplog.records
        if moments.count < moment:
            break
    assert moment > 5


@pytest.mark.one_quick_case
@pytest.mark.posix("deleting a directory whose files are open")
@pytest.mark.parametrize("kind", ["records", "values"])
def test_a_log_that_is_replaced_at_any_moment_is_not_mixed_with_its_replacement(kind, memory):
    for first in 1, 5:
        with Shops("blocking", kind, "directory", memory / str(first))(note, [], snapshot_every=2) as machine:
            for cents in first, first, 9:
                machine.update(order(cents))
    shops = Shops("blocking", kind, "directory", memory / "log")

    def put(name):
        shutil.rmtree(shops.location, ignore_errors=True)
        shutil.copytree(memory / name, shops.location)

    for moment in itertools.count(1):
        put("1")
        moments = Moments()
        moments.moments, moments.action = [moment], lambda: put("5")
        with moments.reader(shops) as reader:
            is_replaced, moments.action = moments.count >= moment, None
            assert reader.peek(list) == ([5, 5, 9] if is_replaced else [1, 1, 9])
        if not is_replaced:
            break
    assert moment > 5


@pytest.mark.parametrize("form", FORMS, ids="-".join)
def test_a_reader_ends_at_a_transaction_although_the_owner_is_faster(form, memory):
    shops, moments = Shops("blocking", *form, memory / "log"), Moments()
    with shops(note, []) as machine:

        def save_two():
            assert len(machine.state) < 1000
            machine.transact(lambda tx: [tx.update(order(cents, "a" * 1000)) for cents in (1, -1)])

        def note_slowly(amounts, event):
            note(amounts, event)
            moments.tick()

        moments.moments, moments.action = range(1, 10_000), save_two
        with moments.reader(shops, note_slowly) as reader:
            acknowledged, found = len(machine.state), reader.peek(list)
        assert len(found) >= acknowledged > 0 and sum(found) == 0


@pytest.mark.slow
@pytest.mark.usefixtures("small_segments")
@pytest.mark.parametrize("form", FORMS, ids="-".join)
def test_a_reader_gives_up_if_the_owner_keeps_removing_what_it_needs(form, memory, monkeypatch):
    monkeypatch.setattr(reading, "MAX_LOADS", 3)
    shops, moments = Shops("blocking", *form, memory / "log"), Moments()
    with shops(note, [], keep_events=False) as machine, moments.reader(shops) as reader:
        save_snapshots(machine, 3)
        moments.moments, moments.action = range(1, 10_000, 3), lambda: save_snapshots(machine, 3)
        with pytest.raises(wal.CompactedError, match="snapshot_every"):
            reader.peek(list)
        moments.action = None
        assert reader.peek(list) == machine.state


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # in a generator that is being freed
@pytest.mark.parametrize("form", FORMS, ids="-".join)
def test_ctrl_c_at_any_place_leaves_a_reader_that_answers_correctly(form, memory):
    shops = Shops("blocking", *form, memory / "log")
    with shops(note, []) as machine, shops.reader(note, []) as reader:
        machine.transact(place, 1, 2)
        with Interrupt(0) as places:
            reader.peek(len)
        for number in places.different:
            machine.transact(place, 1, 2)
            with suppress(KeyboardInterrupt), Interrupt(number):
                copy_context().run(reader.peek, len)
            assert reader.peek(list) == machine.state
            machine.snapshot()


# ------------------------------------------------------------------------------------------------------ threads


class HeldStore(FailingStore):
    """Holds up each listing of the claims, with which a pass starts."""

    def __init__(self):
        super().__init__()
        self.gate, self.passes = Gate(), 0

    def series(self, name):
        series = super().series(name)
        if name == "claims":
            numbers = series.numbers

            def held(*arguments):
                self.passes += 1
                self.gate.enter()
                return numbers(*arguments)

            series.numbers = held
        return series


@pytest.fixture
def joined(monkeypatch):
    """The threads that have joined a pass."""
    threads = set()

    class Watched(reading._Pass):
        def __getattribute__(self, name):
            if name == "lock":
                threads.add(threading.get_ident())
            return super().__getattribute__(name)

    monkeypatch.setattr(reading, "_Pass", Watched)
    return threads


@pytest.mark.parametrize("error", [None, wal.StoreRefusedError("no permission")], ids=["answer", "failure"])
def test_threads_that_arrive_during_a_pass_share_the_next_one(joined, error):
    store = HeldStore()
    with wal.StateMachine(store, count, 0) as machine, wal.StateReader(store, count, 0, version=0) as reader:
        with ThreadPoolExecutor(6) as pool:
            store.gate.shut()
            store.passes = 0
            peeks = [pool.submit(reader.peek, int)]
            assert store.gate.is_reached.wait(HANG)
            peeks += [pool.submit(reader.peek, int) for _ in range(5)]
            wait_until(lambda: len(joined) == 6)
            store.gate.error = error
            store.gate.is_open.set()
        assert [peek.exception() or peek.result() for peek in peeks] == [error or 0] * 6 and store.passes == 2
        store.gate.error = None
        machine.update(b"1")
        assert reader.peek(int) == 1


def test_a_thread_does_not_join_a_pass_that_has_started(joined, memory):
    gate = Gate()

    def count_slowly(total, event):
        gate.enter()
        return count(total, event)

    with wal.StateMachine(memory, count, 0) as machine, wal.StateReader(memory, count_slowly, 0, version=0) as reader:
        with ThreadPoolExecutor(2) as pool:
            machine.update(b"1")
            gate.shut()
            early = pool.submit(reader.peek, int)
            assert gate.is_reached.wait(HANG)
            machine.update(b"1")
            late = pool.submit(reader.peek, int)
            wait_until(lambda: len(joined) == 2)
            gate.is_open.set()
        assert early.result() >= 1 and late.result() == 2


@pytest.mark.posix("fork")
@pytest.mark.parametrize("kind", ["records", "values"])
def test_a_child_that_is_forked_in_the_middle_of_a_transaction_reads_all_of_it(kind, memory):
    shops, gate = Shops("blocking", kind, "directory", memory / "log"), Gate()

    def note_slowly(amounts, event):
        note(amounts, event)
        if threading.current_thread() is not main:
            gate.enter()

    main = threading.current_thread()
    with shops(note, []) as machine, shops.reader(note_slowly, []) as reader, ThreadPoolExecutor() as pool:
        machine.transact(place, 1, 2)
        gate.shut()
        peek = pool.submit(reader.peek, list)
        assert gate.is_reached.wait(HANG)
        in_the_child = in_child(lambda: reader.peek(list))
        gate.is_open.set()
        assert (in_the_child, peek.result()) == ("[1, 2]", [1, 2])
