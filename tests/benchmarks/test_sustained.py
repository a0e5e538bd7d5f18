"""The services do the work that is counted, with their housekeeping, and the figures are computed correctly."""

import asyncio
import shutil
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

import wal
from benchmarks import bench, grouping, services, sustained
from benchmarks.services import SERVICES, Payment
from benchmarks.sustained import Setting, Window

CALLERS = 8


def run_in_threads(service, path, calls):
    with service.in_threads(path) as call, ThreadPoolExecutor(CALLERS) as threads:
        list(threads.map(lambda _: [call() for _ in range(calls // CALLERS)], range(CALLERS)))


def run_in_tasks(service, path, calls):
    async def repeat(call):
        for _ in range(calls // CALLERS):
            await call()

    async def main():
        async with service.in_tasks(path) as call:
            await asyncio.gather(*(repeat(call) for _ in range(CALLERS)))

    asyncio.run(main())


both_kinds = pytest.mark.parametrize("run", [run_in_threads, run_in_tasks])


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("name", ["save", "submit", "Batcher"])
def test_a_storage_has_every_payment_and_a_snapshot(memory, monkeypatch, run, name):
    monkeypatch.setattr(services, "SNAPSHOT_EVERY", 500)
    run(SERVICES[name], memory / "log", 800)

    storage, recovered = wal.open_storage(memory / "log", registry=services.REGISTRY)
    with storage:
        assert sum(recovered.marker.cents.values()) + len(recovered.entries) == 800


@pytest.mark.slow
@both_kinds
def test_a_machine_has_every_payment_and_a_snapshot(memory, monkeypatch, run):
    monkeypatch.setattr(services, "SNAPSHOT_EVERY", 500)
    run(SERVICES["transact"], memory / "log", 800)

    assert wal.Snapshotter(memory / "log").indexes()
    with wal.StateMachine(memory / "log", services.apply, {}, registry=services.REGISTRY) as machine:
        assert sum(machine.state.values()) == 800


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("name", sorted({name for peers in services.IN_SQLITE.values() for name in peers}))
def test_sqlite_has_committed_every_payment(memory, monkeypatch, run, name):
    monkeypatch.setattr(services, "WARM_UP_COMMITS", 0)
    run(SERVICES[name], memory / "db", 200)

    with closing(sqlite3.connect(memory / "db")) as database:
        assert database.execute("SELECT sum(cents) FROM balances").fetchall() == [(200,)]
        assert database.execute("SELECT count(*) FROM payments").fetchall() == [(200,)]


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("name", ["append", "Queue"])
def test_finished_values_are_removed(memory, monkeypatch, run, name):
    monkeypatch.setattr(services, "VALUE", bytes(40_000))
    run(SERVICES[name], memory / "log", 160)

    assert sum(segment.stat().st_size for segment in (memory / "log").glob("*.wal")) < 120 * 40_000


@pytest.mark.slow
@pytest.mark.parametrize("name", services.READING)
def test_a_read_returns_what_was_paid(memory, monkeypatch, name):
    def pay_and_read(call):
        for calls_per_write in 1, 1, float("inf"):
            monkeypatch.setattr(services, "CALLS_PER_WRITE", calls_per_write)
            yield call()

    async def in_task():
        async with SERVICES[name].in_tasks(memory / "tasks") as call:
            return [await balance for balance in pay_and_read(call)]

    monkeypatch.setattr(services, "WARM_UP_COMMITS", 0)
    monkeypatch.setattr(services, "ACCOUNTS", ["ada"])
    with SERVICES[name].in_threads(memory / "threads") as call:
        assert list(pay_and_read(call)) == [1, 2, 2]
    assert asyncio.run(in_task()) == [1, 2, 2]


def test_grouped_sqlite_answers_each_payment_and_commits_those_that_it_accepts(memory, monkeypatch):
    monkeypatch.setattr(services, "WARM_UP_COMMITS", 0)
    with closing(services.Database(memory / "db")) as database:
        with grouping.for_threads(database.check_and_pay) as pay, ThreadPoolExecutor(8) as threads:
            assert sorted(threads.map(pay, [Payment("ada", 1)] * 100)) == list(range(1, 101))
            assert isinstance(pay(Payment("ada", -101)), ValueError)
        assert not database.connection.in_transaction
        [(payments,)] = database.connection.execute("SELECT count(*) FROM payments WHERE instr(payment, 'ada')")
    assert payments == 100


def test_neither_the_warm_up_nor_the_time_between_windows_is_counted():
    windows = [Window(0, 0, 1, 80, 4), Window(100, 100, 101, 40, 4), Window(200, 200, 201, 20, 4)]
    every_half_second = [0.25, 0.75, 100.25, 100.75, 200.25, 200.75]
    assert sustained.figures_of(windows, [every_half_second]) == (30, 7.5, 500, 0.25)


def test_a_slow_spell_in_one_run_does_not_count_but_housekeeping_in_every_run_does():
    calls = [100, 20, 10, 2, 100, 20]
    windows = [Window(second, second, second + 1, count, 1) for second, count in enumerate(calls)]
    assert sustained.median_rate(windows, lambda window: window.calls) == 60


def test_the_turns_of_a_quick_service_are_spread_among_those_of_a_slow_one():
    class Process:
        def __init__(self, name, needed):
            self.name, self.needed = name, needed

        @property
        def progress(self):
            return turns.count(self.name) / self.needed

        def take_turn(self):
            turns.append(self.name)

    turns = []
    sustained.take_turns([Process("q", 3), Process("s", 6)])
    assert "".join(turns) == "qssqssqss"


@pytest.mark.linux("the syncs are counted by a preloaded library")
@pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler")
@pytest.mark.slow
def test_the_syncs_of_each_service_are_counted_and_lengthened(memory, monkeypatch):
    monkeypatch.setattr(sustained, "MIN_WINDOWS", 3)
    monkeypatch.setitem(SERVICES, "save", SERVICES["save"]._replace(calls=1))
    subjects = {name: (name, bench.ROOT) for name in ("save", "sqlite3 upserts")}
    settings = [Setting(8, "threads", "one core", 1), Setting(8, "tasks", "all cores", 1)]
    found = sustained.measure_all(subjects, settings, memory)

    for setting in settings:
        assert found[setting, "save"].calls_per_sync > 1.1 > found[setting, "sqlite3 upserts"].calls_per_sync > 0.8
        assert found[setting, "sqlite3 upserts"].p99_ms >= 1
