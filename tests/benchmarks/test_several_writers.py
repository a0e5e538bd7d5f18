"""The benchmark counts only sales that were saved, and slows the syncs of both subjects."""

import shutil
import sqlite3
from contextlib import closing

import pytest
import shop_owner

import wal
from benchmarks import several_writers, syncs
from benchmarks.several_writers import STOCK, Window


def test_the_ratio_is_the_median_of_the_rounds_and_the_wait_the_longest_of_all():
    ours = [Window(100, 0.1), Window(600, 0.3), Window(200, 0.2)]
    theirs = [Window(50, 1), Window(100, 2), Window(400, 3)]
    assert several_writers.cells(ours, theirs) == ["200", "100", "2.00", "0.30", "3.00"]


@pytest.mark.linux("the syncs are lengthened by a preloaded library")
@pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler")
@pytest.mark.slow
def test_both_subjects_wait_for_a_sync_and_save_what_is_counted(memory, monkeypatch):
    monkeypatch.setattr(several_writers, "WARM_UP_S", 0.01)
    [ours], [theirs] = several_writers.measure(memory, syncs.build(memory), 4, sync_ms=50, rounds=1, window_s=0.5)

    assert min(ours.longest_wait_s, theirs.longest_wait_s) >= 0.05
    options = {"codec": shop_owner.CODEC, "version": shop_owner.VERSION}
    with wal.StateReader(memory / "shop", shop_owner.apply, shop_owner.Shop(), **options) as reader:
        assert STOCK - reader.peek(lambda shop: shop.counts["lamp"]) > ours.sales_per_s * 0.5
    with closing(sqlite3.connect(memory / "shop.db")) as database:
        [(orders, left)] = database.execute("SELECT (SELECT count(*) FROM orders), count FROM counts")
    assert STOCK - left == orders > theirs.sales_per_s * 0.5
