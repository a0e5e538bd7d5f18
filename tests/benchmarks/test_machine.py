"""The benchmark of state machines still runs, and its subjects do the same work."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from benchmarks import grouping, machine


def cells(table):
    return [line.strip("| ").split(" | ") for line in table.splitlines()[2:]]


@pytest.mark.linux("the syncs are timed by a preloaded library")
@pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler")
@pytest.mark.slow
def test_every_subject_is_measured_and_written_to_the_documents(memory, monkeypatch):
    tables = machine.measure_all(memory, seconds=0, number=256)

    services = cells(tables["sqlite3"])
    assert [row[0] for row in services] == ["64 threads"] * 2 + ["256 asyncio tasks"] * 2
    assert all(float(row[1]) >= 1 for row in services[1::2])
    assert len(cells(tables["by hand"])) == 4
    syncs = {row[0]: float(row[-1]) for row in cells(tables["calls"])}
    assert syncs["1 thread, records"] == syncs["1 task, values"] == 1
    assert syncs["64 tasks, records"] < 1

    pages = {"docs/performance.md": ["sqlite3"], "tests/README.md": ["by hand", "calls"]}
    for page in pages:
        (memory / page).parent.mkdir(exist_ok=True)
        shutil.copy(machine.ROOT / page, memory / page)
    monkeypatch.setattr(machine, "ROOT", memory)
    machine.write_documents(tables)
    for page, names in pages.items():
        assert all(tables[name] in (memory / page).read_text("utf-8") for name in names)


def test_grouped_sqlite_answers_each_payment_and_commits_those_that_it_accepts(memory):
    with closing(machine.Database(memory / "db")) as database:
        with grouping.for_threads(database.pay_all) as pay, ThreadPoolExecutor(8) as threads:
            assert sorted(threads.map(pay, [("ada", 1)] * 100)) == list(range(1, 101))
            assert isinstance(pay(("ada", -101)), ValueError)
        assert not database.connection.in_transaction
        [(payments,)] = database.connection.execute("SELECT count(*) FROM payments WHERE instr(payment, 'ada')")
    assert payments == 100
