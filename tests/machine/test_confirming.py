"""Transactions without events share a confirmation of the owner, but only one that started after their call."""

import queue
import signal
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

import wal
from support.failing_store import FailingStore
from support.logs import HANG
from support.machines import count
from support.processes import refused_in_child
from support.waiting import wait_until
from wal._remote import shared_check


class HeldStore(FailingStore):
    """Once ``holds`` names a kind of request, the answer to each one waits until the test releases it."""

    def __init__(self):
        super().__init__()
        self.holds, self._held = None, queue.SimpleQueue()
        self.is_open = False

    def after(self, request, answer):
        self.is_open = True
        if request == self.holds:
            release = queue.SimpleQueue()
            self._held.put(release.put)
            release.get(timeout=HANG)()
        return answer

    def next_held(self):
        """Wait for a request. Return a function that releases it, after calling its argument in that thread."""
        put = self._held.get(timeout=HANG)
        return lambda action=lambda: None: put(action)

    def close(self):
        self.is_open = False

    def view(self):
        """Return the store as another process sees it."""
        other = wal.stores.MemoryStore()
        other._series = self._series
        return other


class Readers:
    """A state machine whose state is 1, and threads that read it. ``rounds`` has the round that each read joined."""

    def __init__(self, pool, rounds, timeout_s):
        self.store = HeldStore()
        self.store.timeout_s = timeout_s
        self.machine = wal.StateMachine(self.store, count, 0, keep_events=False)
        self.machine.update(b"1")
        self.store.holds = "read"
        self.pool, self.rounds = pool, rounds

    def read(self):
        return self.machine.transact(lambda tx: tx.state)

    def start(self, number):
        """Start some reads, and wait until each has joined a round."""
        expected = len(self.rounds) + number
        reads = [self.pool.submit(self.read) for _ in range(number)]
        wait_until(lambda: len(self.rounds) == expected)
        return reads


@pytest.fixture
def readers(monkeypatch, request):
    class Round(shared_check._Round):
        def __getattribute__(self, name):
            if name == "lock":
                rounds.append(self)
            return super().__getattribute__(name)

    rounds = []
    monkeypatch.setattr(shared_check, "_Round", Round)
    monkeypatch.setattr(shared_check, "SLOW_CHECK_S", HANG)
    monkeypatch.setattr("wal._remote.log.OWNER_CHECK_S", 1e9)  # or a slow test would read claims
    with ThreadPoolExecutor(10) as pool:
        readers = Readers(pool, rounds, timeout_s=getattr(request, "param", 0))
        yield readers
        readers.store.holds = None
        readers.machine.close()


@pytest.fixture
def clock(monkeypatch):
    """The time of retries, which passes only when a test says so."""
    clock = SimpleNamespace(now=0, sleep=lambda seconds: None)
    monkeypatch.setattr("wal._remote.requests.monotonic", lambda: clock.now)
    monkeypatch.setattr("wal._remote.requests.time", clock)
    return clock


def raising(error):
    def action():
        raise error

    return action


def test_reads_that_come_during_a_confirmation_share_the_next_one(readers):
    (first,) = readers.start(1)
    release = readers.store.next_held()
    others = readers.start(8)
    release()
    assert first.result(HANG) == 1
    release = readers.store.next_held()
    assert not any(read.done() for read in others)
    (late,) = readers.start(1)
    release()
    assert [read.result(HANG) for read in others] == [1] * 8  # while the confirmation for the late one is held
    readers.store.next_held()()
    assert late.result(HANG) == 1


def test_a_confirmation_from_before_a_takeover_answers_no_later_read(readers):
    (early,) = readers.start(1)
    release = readers.store.next_held()
    with wal.StateMachine(readers.store.view(), count, 0) as successor:
        successor.update(b"1")
    late = readers.start(5)
    readers.store.holds = None
    release()
    assert early.result(HANG) == 1
    assert [type(read.exception(HANG)) for read in late] == [wal.FencedError] * 5
    readers.store.before = lambda *_: pytest.fail("the log has not stopped")
    with pytest.raises(wal.FencedError):
        readers.machine.update(b"1")


def test_a_takeover_is_noticed_although_the_successor_has_trimmed_a_write_that_is_not_answered_yet(readers):
    def let_a_write_come_first(check):
        readers.store.holds = "create"
        writes.append(readers.pool.submit(readers.machine.update, b"1"))
        releases.append(readers.store.next_held())
        with wal.StateMachine(readers.store.view(), count, 0, snapshot_every=1, keep_events=False) as successor:
            for _ in range(3):
                successor.update(b"1")
        assert readers.store.view().series("log").read(3) is None
        try:
            run(check)
        finally:
            releases[0]()

    writes, releases = [], []
    confirmations = readers.machine._core.events._log._source._confirmations
    run, confirmations.run = confirmations.run, let_a_write_come_first
    with pytest.raises(wal.FencedError):
        readers.read()
    assert writes[0].result(HANG) == 2


@pytest.mark.parametrize("kind", [wal.StoreUnavailableError, wal.StoreRefusedError])
def test_each_read_gets_its_own_error_from_a_store_that_fails_and_the_log_continues(readers, kind):
    (first,) = readers.start(1)
    release = readers.store.next_held()
    others = readers.start(5)
    release()
    release = readers.store.next_held()
    (late,) = readers.start(1)
    release(raising(kind("no answer")))
    errors = [read.exception(HANG) for read in others]
    assert [(type(error), str(error)) for error in errors] == [(kind, "no answer")] * 5
    assert len(set(map(id, errors))) == 5
    readers.store.next_held()()
    assert (first.result(HANG), late.result(HANG), readers.machine.update(b"1")) == (1, 1, 2)


@pytest.mark.parametrize("readers", [10], indirect=True)
def test_in_an_outage_each_read_tries_for_its_own_timeout(readers, clock):
    outage = raising(wal.StoreUnavailableError("no answer"))
    early = readers.start(1)
    release = readers.store.next_held()
    early += readers.start(3)
    clock.now = 9
    (late,) = readers.start(1)
    clock.now = 10
    release(outage)
    readers.store.next_held()(outage)
    assert [type(read.exception(HANG)) for read in early] == [wal.StoreUnavailableError] * 4
    clock.now = 18
    readers.store.next_held()(outage)
    readers.store.next_held()()
    assert late.result(HANG) == 1


def test_a_read_does_not_wait_out_a_confirmation_that_gets_no_answer(readers, monkeypatch):
    monkeypatch.setattr(shared_check, "SLOW_CHECK_S", 0.01)
    (stuck,) = readers.start(1)
    release = readers.store.next_held()
    (late,) = readers.start(1)
    readers.store.next_held()()
    assert (late.result(HANG), stuck.done()) == (1, False)
    release(raising(wal.StoreUnavailableError("no answer")))
    assert type(stuck.exception(HANG)) is wal.StoreUnavailableError


@pytest.mark.parametrize("error", [KeyboardInterrupt(), TimeoutError(), wal.StoreRefusedError("of another log")])
def test_what_a_signal_handler_raises_in_the_leader_reaches_no_other_read(readers, error):
    def interrupt(*_):
        raise error

    def let_others_join():
        # The main thread must lead the second round.
        wait_until(lambda: len(readers.rounds) == 2 and vars(readers.rounds[1])["lock"].locked())
        others.extend(readers.start(3))
        release()
        readers.store.next_held()(lambda: signal.raise_signal(signal.SIGINT))
        readers.store.next_held()()

    others = []
    readers.start(1)
    release = readers.store.next_held()
    before = signal.signal(signal.SIGINT, interrupt)
    try:
        joining = readers.pool.submit(let_others_join)
        with pytest.raises(type(error)):
            readers.read()
    finally:
        signal.signal(signal.SIGINT, before)
    joining.result(HANG)
    assert [read.result(HANG) for read in others] == [1] * 3
    assert readers.machine.update(b"1") == 2


def test_a_signal_handler_can_close_the_machine_during_a_confirmation(readers):
    def interrupt():
        readers.store.next_held()(lambda: signal.raise_signal(signal.SIGINT))

    before = signal.signal(signal.SIGINT, lambda *_: readers.machine.close())
    try:
        readers.pool.submit(interrupt)
        assert readers.read() == 1
    finally:
        signal.signal(signal.SIGINT, before)
    with pytest.raises(wal.WALClosedError):
        readers.read()


def test_reads_that_wait_during_a_close_are_answered_and_leave_no_connection(readers):
    reads = readers.start(1)
    release = readers.store.next_held()
    reads += readers.start(3)
    readers.machine.close()
    release()
    readers.store.next_held()()
    assert [read.result(HANG) for read in reads] == [1] * 4
    assert not readers.store.is_open


@pytest.mark.posix("fork")
def test_a_forked_child_does_not_wait_for_a_confirmation_of_its_parent(readers):
    (first,) = readers.start(1)
    release = readers.store.next_held()
    assert refused_in_child([readers.read, readers.machine._core.events.confirm_owner], readers.machine.close)
    release()
    assert first.result(HANG) == 1
