"""The benchmark runs, and compares with another checkout."""

import re
import subprocess
import sys
from itertools import count, product
from pathlib import Path

import pytest

from benchmarks import (
    bench,
    pages,
    pickles,
    report,
    rows,
    services,
    several_writers,
    snapshots,
    state_readers,
    states,
    sustained,
    web,
)

BENCH = Path(__file__).with_name("bench.py")


@pytest.mark.linux("the baseline is pwrite and fdatasync")
@pytest.mark.slow
def test_the_benchmark_prints_figures_and_their_ratios(tmp_path):
    options = ["--only=save 100 Put", "--rounds=1", f"--directory={tmp_path}", f"--against={BENCH.parents[2]}"]
    command = [sys.executable, BENCH, *options, "--subjects", "WAL", "sqlite3"]
    done = subprocess.run(command, capture_output=True, text=True, check=True)

    lines = [line.strip("| ").replace(",", "").split(" | ") for line in done.stdout.splitlines() if line]
    head, _, figures, ratio_head, _, ratios = lines
    assert head == ["workload", "WAL", "sqlite3", "other WAL"]
    assert ratio_head == ["workload", "speed of", "/ sqlite3", "/ other checkout"]
    our, *theirs = map(float, figures[1:])
    assert list(map(float, ratios[2:])) == pytest.approx([figure / our for figure in theirs], rel=0.1, abs=0.01)


@pytest.mark.parametrize("subject", [snapshots.InMarker, snapshots.InData])
@pytest.mark.parametrize("row", rows.SNAPSHOTS, ids=lambda row: row.title)
def test_each_kind_of_snapshot_holds_the_whole_state(memory, monkeypatch, subject, row):
    monkeypatch.setattr(snapshots, "ACCOUNTS", 3)
    getattr(subject(memory), row.method)(row.argument)

    bank = snapshots.new_bank(row.argument)
    assert subject(memory)._recover(type(bank)).accounts == bank.accounts


@pytest.fixture
def blank_pages(tmp_path, monkeypatch):
    """Let ``pages`` write to copies, which have BLANK in place of each table and figure."""
    for name in "README", "PAGE":
        text = getattr(pages, name).read_text("utf-8")
        text = re.sub(r"(<!--bench:(?!stores)\w+-->)[^<]*", r"\1BLANK", text)
        (tmp_path / name).write_text(text, "utf-8")
        monkeypatch.setattr(pages, name, tmp_path / name)
    monkeypatch.setattr(report, "draw_chart", lambda *_: None)  # needs matplotlib


def test_every_figure_has_one_place_in_the_documents_and_every_place_a_figure(blank_pages):
    in_no_table = {*rows.OVERHEADS}
    every_row = {row for table in rows.TABLES.values() for row in table} - in_no_table
    numbers = count(10 * 10**5, 10**5)
    medians = {(row, name): next(numbers) for row in every_row for name in ("WAL", "sqlite3")}
    rates = count(10 * 10**8, 10**8)  # distinct in their first two digits
    of_services = {key: sustained.Figures(next(rates), 1, 1, 1) for key in product(pages.SETTINGS, services.SERVICES)}
    pages.write_rows(medians, rows.TABLES, bench.OURS, bench.PEERS)
    pages.write_machine(sync_us=100)
    pages.write_services(of_services)
    pages.write_rates("values", of_services)
    pages.write_summary(dict.fromkeys(product(rows.HEADLINES, ["WAL", "sqlite3"]), 1), of_services)
    pages.write_reads(of_services)
    pages.write_web({name: [web.Figures(20, 1, 0), web.Figures(10, 2, 3)] for name in web.ENDPOINTS})
    pages.write_states(dict.fromkeys(product(states.STATES, states.BLOCKING), states.Figures(*range(11, 19))))
    pages.write_pickle(pickles.Figures(1, 2, 3, 4))
    pages.write_readers(dict(zip(product(state_readers.ROWS, state_readers.SUBJECTS), count(21))))
    several_writers.write_page(
        {
            (writers, sync_ms): ([several_writers.Window(writers + sync_ms, sync_ms)], [several_writers.Window(10, 3)])
            for writers, sync_ms in product([4, 32], [0, 1])
        }
    )

    page = pages.PAGE.read_text("utf-8")
    assert "BLANK" not in page + pages.README.read_text("utf-8")
    assert "| 100,000 dataclasses, 11 MB | default | 14 | 15 | 17 | 18 |" in page
    assert "| grouped sqlite3 | 20 (1.0) | 10 (2.0) | 3.0 |" in page
    assert re.findall(r"<!--bench:\w+_(?:idle|opening)-->([^<]*)", page) == ["22", "23", "24 to 28"]
    assert re.findall(r"<!--bench:writers_\w+-->([^<]*)", page) == ["0.40", "0.50", "3.2", "3.3", "1.0", "3.0"]
    for key, figure in medians.items():
        assert page.count(f"| {figure:,} |") == 1, key
    slower_rivals = "sqlite3, connection per thread", "sqlite3, pool of 4"  # the numbers ascend
    for (setting, name), figures in of_services.items():
        assert page.count(f"{figures.calls_per_s:,}") == (name not in slower_rivals), (setting, name)


def test_the_readme_shows_entries_per_second_on_the_unaltered_host(blank_pages):
    found = dict.fromkeys(product(sustained.SETTINGS, services.PAYING), sustained.Figures(1000, 1, 1, 1))
    for sync_ms, name, rate in (0, "save", 2040), (1, "save", 9990), (0, "grouped upserts", 4080):
        found[sustained.Setting(64, "threads", "all cores", sync_ms), name] = sustained.Figures(rate, 1, 1, 1)
    medians = {(row, name): time for row in rows.HEADLINES for name, time in [("WAL", 50), ("sqlite3", 40)]}
    pages.write_summary(medians, found)

    readme = pages.README.read_text("utf-8")
    assert "| `save`, one caller | 20,000 | 25,000 |  |" in readme
    assert "| `read_wal` of 20,000 such saves | 400,000 | 500,000 |  |" in readme
    assert "| `save` of 1,000 entries | 20,000,000 | 25,000,000 |  |" in readme
    assert "| `save`, 64 threads | 2,000 | 1,000 | 4,100 |" in readme
