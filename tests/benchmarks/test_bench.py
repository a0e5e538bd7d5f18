"""The benchmark runs, and compares with another checkout."""

import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

import wal
from benchmarks import bench, ours, peers, records, report, rows, services, snapshots, timing

BENCH = Path(__file__).with_name("bench.py")


@pytest.mark.linux("the baseline is pwrite and fdatasync")
@pytest.mark.slow
def test_the_benchmark_prints_figures_and_their_ratios(tmp_path):
    options = ["--only=save 100 Entry", "--rounds=1", f"--directory={tmp_path}", f"--against={BENCH.parents[2]}"]
    command = [sys.executable, BENCH, *options, "--subjects", "WAL", "sqlite3"]
    done = subprocess.run(command, capture_output=True, text=True, check=True)

    lines = [line.strip("| ").replace(",", "").split(" | ") for line in done.stdout.splitlines() if line]
    head, _, figures, ratio_head, _, ratios = lines
    assert head == ["workload", "unit", "better", "WAL", "sqlite3", "other WAL"]
    assert ratio_head == ["workload", "speed of", "/ sqlite3", "/ other checkout"]
    our, *theirs = map(float, figures[3:])
    assert list(map(float, ratios[2:])) == pytest.approx([figure / our for figure in theirs], rel=0.1, abs=0.01)


@pytest.mark.slow
@pytest.mark.parametrize(("method", "saves"), [("save_in_threads", 12_800), ("save_in_tasks", 8 + 25_600)])
def test_grouped_sqlite_has_committed_every_save_that_it_counts(memory, monkeypatch, method, saves):
    monkeypatch.setitem(timing.SAVES, 1, (0, 0))  # leaves a warm-up of one save for each task
    monkeypatch.setitem(timing.SAVES, 1000, (0, 0))
    getattr(peers.GroupedSqlite(memory / "db"), method)(8)

    with closing(sqlite3.connect(memory / "db")) as database:
        [(rows,)] = database.execute("SELECT count(*) FROM log")
    assert rows == saves


@pytest.mark.slow
@pytest.mark.parametrize(("method", "saves"), [("save_in_threads", 12_800), ("save_in_tasks", 8 + 25_600)])
def test_the_batcher_has_saved_every_entry_that_it_counts(memory, monkeypatch, method, saves):
    monkeypatch.setitem(timing.SAVES, 1, (0, 0))
    getattr(ours.BatchedWAL(memory / "log"), method)(8)

    assert wal.WALReader(memory / "log", registry=ours.registry(records.Put)).last_index == saves


@pytest.mark.slow
@pytest.mark.parametrize(("method", "payments"), [("pay_in_threads", 800), ("pay_in_tasks", 8 + 800)])
def test_both_services_have_every_payment_in_their_balances(memory, monkeypatch, method, payments):
    monkeypatch.setitem(timing.SAVES, 1, (0, 0))
    for name, value in ("PAYMENTS", 800), ("SNAPSHOT_EVERY", 500), ("WARM_UP_COMMITS", 0):
        monkeypatch.setattr(services, name, value)
    getattr(services.InMemory(memory / "log"), method)(8)
    getattr(services.InSqlite(memory / "db"), method)(8)

    storage, recovered = wal.open_storage(memory / "log", registry=services.REGISTRY)
    with storage, closing(sqlite3.connect(memory / "db")) as database:
        assert sum(recovered.marker.cents.values()) + len(recovered.entries) == payments
        assert database.execute("SELECT sum(cents) FROM balances").fetchall() == [(payments,)]


@pytest.mark.parametrize("subject", [snapshots.InMarker, snapshots.InData])
@pytest.mark.parametrize("row", rows.SNAPSHOTS, ids=lambda row: row.title)
def test_each_kind_of_snapshot_holds_the_whole_state(memory, monkeypatch, subject, row):
    monkeypatch.setattr(snapshots, "ACCOUNTS", 3)
    getattr(subject(memory), row.method)(row.argument)

    bank = snapshots.new_bank(row.argument)
    assert subject(memory)._recover(type(bank)).accounts == bank.accounts


def test_every_figure_has_its_place_in_the_documents(tmp_path, monkeypatch):
    pages = "README.md", "docs/performance.md", "tests/README.md"
    for page in pages:
        (tmp_path / page).parent.mkdir(exist_ok=True)
        shutil.copy(bench.ROOT / page, tmp_path / page)
    monkeypatch.setattr(bench, "ROOT", tmp_path)
    monkeypatch.setattr(report, "draw_chart", lambda *_: None)  # needs matplotlib
    every_row = [row for table in rows.TABLES.values() for row in table]
    medians = {(row, "WAL"): 7_000_000 + number for number, row in enumerate(every_row)}
    bench.write_documents(medians, rows.TABLES)

    text = "".join((tmp_path / page).read_text("utf-8") for page in pages)
    for (row, _), figure in medians.items():
        assert text.count(f"{figure:,}") == 1, row.title
