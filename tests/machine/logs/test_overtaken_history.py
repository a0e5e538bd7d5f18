"""Reading old events in a store ends, even if the log's first trim removes them after their markers were read."""

from concurrent.futures import ThreadPoolExecutor

import pytest

import wal
from support.shops import Shops, order, shop_after
from wal._storage.remote import history, history_part


@pytest.fixture(params=["blocking", "asyncio"])
def shops(request):
    """A machine that has kept its 25 events so far."""
    shops = Shops(request.param, "records", "store", None)
    with shops() as shop:
        for index in range(1, 26):
            shop.update(order())
            if index % 10 == 0:
                shop.snapshot()
    return shops


def trim_before_indexing(monkeypatch, owner):
    """Have the owner trim the log just before the next part is indexed. Fail instead of scanning forever."""
    scans, scan = [], history_part._Scan.run

    def limited_scan(self, number, *arguments, **options):
        scans.append(number)
        assert len(scans) < 20, "the window never reaches the start of the part"
        scan(self, number, *arguments, **options)

    def index_part(values, codec, older, newer, start):
        if not scans:
            with ThreadPoolExecutor(1) as other:
                other.submit(owner.snapshot).result()
            assert values.look().start > newer.before
        return history_part.index_part(values, codec, older, newer, start)

    monkeypatch.setattr(history_part._Scan, "run", limited_scan)
    monkeypatch.setattr(history, "index_part", index_part)


@pytest.mark.parametrize("start", [1, 10])
def test_events_that_a_trim_overtakes_are_reported_as_removed(shops, monkeypatch, start):
    with shops(keep_events=False) as shop:
        trim_before_indexing(monkeypatch, shop)
        with pytest.raises(wal.CompactedError):
            next(shop.events(start))
        assert shop.update(order()) == 26
        assert [index for index, _ in shop.events()] == [*range(21, 27)]


def test_a_new_version_that_a_trim_overtakes_reports_that_it_cannot_replay(shops, monkeypatch):
    with shops(keep_events=False) as shop:
        trim_before_indexing(monkeypatch, shop)
        with pytest.raises(wal.WALError, match="version"):
            shops(version=2)
    assert shops.stored() == shop_after(25)
