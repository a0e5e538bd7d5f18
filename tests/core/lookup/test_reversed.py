"""``reversed`` of lazy entries reads each entry about twice, and holds one page."""

from random import Random

import pytest

import wal
from support.unsynced import UNSYNCED
from wal._core.lookup import entries as lookups
from wal._core.lookup import lazy


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch):
    monkeypatch.setattr(lookups, "STORED_BYTES_PER_PAGE", 1 << 14)
    monkeypatch.setattr(lazy, "ENTRY_BYTES_PER_PAGE", 1 << 14)


def pages_of_reversed(place, sizes, per_save, **options):
    """Check the result of ``reversed``, and return the length of each page that it has read."""
    saved = [wal.Entry(index, bytes(size)) for index, size in enumerate(sizes, 1)]
    with wal.open_storage(place, **options)[0] as storage:
        for start in range(0, len(saved), per_save):
            storage.save(None, saved[start : start + per_save])
    storage, recovered = wal.open_storage(place, lazy=True, **options)
    entries, read_page, lengths = recovered.entries, recovered.entries._page, []

    def counted(lo, hi):
        lengths.append(len(page := read_page(lo, hi)))
        return page

    entries._page = counted
    with storage:
        assert list(reversed(entries)) == saved[::-1]
    return lengths


@pytest.mark.one_quick_case
@pytest.mark.parametrize("per_save", [1, 7, 100])
@pytest.mark.parametrize("size", [10, 100, 1000])
def test_entries_of_one_size_are_read_about_twice(path, packed, size, per_save):
    lengths = pages_of_reversed(path, [size] * 2000, per_save, packed=packed, fs=UNSYNCED)
    assert sum(lengths) <= 2.5 * 2000


def test_entries_that_grow_are_not_read_again_for_each_one_that_a_page_lacks(backend):
    assert sum(pages_of_reversed(backend(), [50 + index // 10 for index in range(2000)], 100)) <= 3 * 2000


@pytest.mark.one_quick_case
@pytest.mark.parametrize("seed", range(3))
def test_entries_of_any_size_come_in_reverse_order_and_in_bounded_pages(backend, seed):
    sizes = Random(seed).choices([100, 1000, 20_000], [20, 5, 1], k=600)
    assert max(pages_of_reversed(backend(), sizes, 10)) < 200
