"""The servers answer the load generator, and the figures are computed correctly."""

import asyncio
import shutil
import sqlite3
from contextlib import closing

import pytest

from benchmarks import bench, services, web
from benchmarks.web import Window


def test_neither_the_warm_up_nor_the_lead_in_is_counted_and_a_late_answer_only_for_the_latency():
    warm_up = Window(0, 2, [(0, 1)] * 9, [(0, 1)] * 9)
    window = Window(10, 12, [(9, 9.5), (9.5, 10.5), (10.5, 13.5)], [(9, 10), (10, 11), (11, 12), (12, 13)])
    assert web.figures_of([warm_up, window]) == (0.5, 2000, 1)


def test_an_endpoint_whose_requests_wait_for_the_end_of_the_window_is_shown_as_starved():
    found = {"sqlite3": [web.Figures(1968, 8.12, 0), web.Figures(14, 504.2, 392)]}
    assert web.figure_table(found).endswith("| sqlite3 | 2,000 (8.1) | starved | 390 |")


@pytest.mark.linux("the syncs are lengthened by a preloaded library")
@pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler")
@pytest.mark.slow
def test_a_server_saves_before_it_answers_and_computes_only_in_its_second_window(memory, monkeypatch):
    monkeypatch.setattr(web, "MIN_ROUNDS", 2)
    monkeypatch.setitem(web.ENDPOINTS, "save", web.ENDPOINTS["save"]._replace(calls=1))
    found = web.measure({"save": ("save", bench.ROOT)}, web.UNALTERED._replace(callers=1, sync_ms=20), memory)

    alone, beside = found["save"]
    assert min(alone.median_ms, beside.median_ms) >= 20
    assert alone.computed_per_s == 0 < beside.computed_per_s


@pytest.mark.slow
def test_aiosqlite_has_committed_every_payment(memory, monkeypatch):
    async def main():
        async with web.upsert_in_aiosqlite(memory / "db") as pay:
            await asyncio.gather(*(pay() for _ in range(20)))

    pytest.importorskip("aiosqlite")
    monkeypatch.setattr(services, "WARM_UP_COMMITS", 0)
    asyncio.run(main())
    with closing(sqlite3.connect(memory / "db")) as database:
        assert database.execute("SELECT sum(cents) FROM balances").fetchall() == [(20,)]
        assert database.execute("SELECT count(*) FROM payments").fetchall() == [(20,)]
