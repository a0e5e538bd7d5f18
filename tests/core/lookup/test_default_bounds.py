"""``entries()`` chooses its own bounds again if entries are dropped while it reads."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import wal
from support.storages import entries, grow, snapshot
from wal._core.lookup.entries import EntryReader
from wal._storage.remote.entries import RemoteEntries

DROPS = {
    "release": lambda storage: storage.release(snapshot(12)),
    "truncate_before": lambda storage: storage.truncate_before(14),
    "truncate_after": lambda storage: storage.truncate_after(14),
    "erase": lambda storage: storage.reset(13, erase=True),
}


@pytest.fixture
def storage(backend):
    options = {"segment_bytes": 4096} if backend.is_local else {}
    with wal.open_storage(backend(), retention=wal.Retention(snapshots=1), **options)[0] as opened:
        grow(opened, 16, 12)
        yield opened


@pytest.fixture
def before_reading(monkeypatch):
    """A list of calls, one of which is made whenever the bounds have been chosen."""
    calls = []

    def hook(owner, name):
        read = getattr(owner, name)

        def call_and_read(*arguments):
            if calls:
                with ThreadPoolExecutor(1) as pool:
                    pool.submit(calls.pop(0)).result()
            return read(*arguments)

        monkeypatch.setattr(owner, name, call_and_read)

    hook(EntryReader, "entries")
    hook(RemoteEntries, "read")
    return calls


@pytest.mark.parametrize("drop", DROPS.values(), ids=DROPS)
def test_entries_returns_what_a_concurrent_call_has_left(storage, before_reading, drop):
    before_reading.append(lambda: drop(storage))
    found = storage.entries()
    assert found == entries(storage.first_index, storage.last_index)
    assert len(found) < 16


@pytest.mark.parametrize("backend", ["local"], indirect=True)
@pytest.mark.parametrize("drop", DROPS.values(), ids=DROPS)
def test_a_reader_returns_what_the_writer_has_left(storage, before_reading, drop):
    before_reading.append(lambda: drop(storage))
    assert wal.WALReader(storage.path).entries() == entries(storage.first_index, storage.last_index)
    assert not before_reading


def test_asyncio_returns_what_a_concurrent_call_has_left(backend, before_reading):
    async def main():
        async with (await wal.aio.open_storage(backend()))[0] as log:
            await log.save(None, entries(1, 5))
            before_reading.append(lambda: log.log.truncate_before(3))
            assert await log.entries() == entries(3, 5)

    asyncio.run(main())


def test_only_the_bounds_that_were_left_open_move(storage, before_reading):
    before_reading += [lambda: storage.truncate_before(3), lambda: storage.truncate_before(5)]
    assert storage.entries(hi=8) == entries(5, 7)
    before_reading.append(lambda: storage.truncate_before(9))
    with pytest.raises(wal.CompactedError):
        storage.entries(hi=8)
    before_reading.append(lambda: storage.truncate_before(10))
    with pytest.raises(wal.CompactedError):
        storage.entries(9)
    before_reading.append(lambda: storage.truncate_after(15))
    assert storage.entries(11) == entries(11, 15)
    before_reading.append(lambda: storage.truncate_after(14))
    with pytest.raises(wal.UnavailableError):
        storage.entries(hi=16)


def test_a_read_that_is_always_overtaken_ends(storage, before_reading):
    before_reading += [lambda: storage.reset(storage.last_index + 2)] * 100
    with pytest.raises(wal.CompactedError):
        storage.entries()
