"""The benchmark runs, and compares with another checkout."""

import shutil
import subprocess
import sys
from itertools import count, product
from pathlib import Path

import pytest

from benchmarks import bench, report, rows, services, snapshots, sustained

BENCH = Path(__file__).with_name("bench.py")


@pytest.mark.linux("the baseline is pwrite and fdatasync")
@pytest.mark.slow
def test_the_benchmark_prints_figures_and_their_ratios(tmp_path):
    options = ["--only=save 100 Put", "--rounds=1", f"--directory={tmp_path}", f"--against={BENCH.parents[2]}"]
    command = [sys.executable, BENCH, *options, "--subjects", "WAL", "sqlite3"]
    done = subprocess.run(command, capture_output=True, text=True, check=True)

    lines = [line.strip("| ").replace(",", "").split(" | ") for line in done.stdout.splitlines() if line]
    head, _, figures, ratio_head, _, ratios = lines
    assert head == ["workload", "unit", "WAL", "sqlite3", "other WAL"]
    assert ratio_head == ["workload", "speed of", "/ sqlite3", "/ other checkout"]
    our, *theirs = map(float, figures[2:])
    assert list(map(float, ratios[2:])) == pytest.approx([figure / our for figure in theirs], rel=0.1, abs=0.01)


@pytest.mark.parametrize("subject", [snapshots.InMarker, snapshots.InData])
@pytest.mark.parametrize("row", rows.SNAPSHOTS, ids=lambda row: row.title)
def test_each_kind_of_snapshot_holds_the_whole_state(memory, monkeypatch, subject, row):
    monkeypatch.setattr(snapshots, "ACCOUNTS", 3)
    getattr(subject(memory), row.method)(row.argument)

    bank = snapshots.new_bank(row.argument)
    assert subject(memory)._recover(type(bank)).accounts == bank.accounts


def test_every_figure_has_its_place_in_the_documents(tmp_path, monkeypatch):
    pages = "README.md", "docs/performance.md"
    for page in pages:
        (tmp_path / page).parent.mkdir(exist_ok=True)
        shutil.copy(bench.ROOT / page, tmp_path / page)
    monkeypatch.setattr(bench, "ROOT", tmp_path)
    monkeypatch.setattr(report, "draw_chart", lambda *_: None)  # needs matplotlib
    every_row = {row for table in rows.TABLES.values() for row in table} - {*rows.OVERHEADS}
    numbers = count(7_000_000)
    medians = {(row, name): next(numbers) for row in every_row for name in ("WAL", "sqlite3")}
    of_services = {
        key: sustained.Figures(next(numbers), 1, 1, 1) for key in product(sustained.SETTINGS, services.SERVICES)
    }
    bench.write_documents(medians, of_services, ["services", *rows.TABLES])

    readme, page = ((tmp_path / name).read_text("utf-8") for name in pages)
    for (row, _), figure in medians.items():
        expected = row in rows.HEADLINES, row not in rows.HEADLINES or row in rows.CLASSES
        assert (readme.count(f"{figure:,}"), page.count(f"{figure:,}")) == expected, row.title
    for key, figures in of_services.items():
        assert page.count(f"{figures.calls_per_s:,}") == 1, key
    assert f"{of_services[sustained.HEADLINE, 'transact'].calls_per_s:,}" in readme
