"""Each test runs on a ``WAL``, on a storage in a directory, and on a storage in a store."""

import pytest

from support.batchers import REGISTRY, Tasks, Threads, batcher_threads
from support.failing_store import FailingStore
from support.logs import HANG
from wal._batching import writer


@pytest.fixture(autouse=True)
def _patient_join(monkeypatch):
    """Make ``close`` wait for the end of the thread even on a machine that stalls. No step may need the timer."""
    monkeypatch.setattr("wal._aio.batcher.REPEAT_S", 2 * HANG)
    monkeypatch.setattr(writer, "MAX_JOIN_S", HANG)


@pytest.fixture(params=["wal", pytest.param("storage", marks=pytest.mark.slow), "store"])
def kind(request):
    return request.param


@pytest.fixture
def location(kind, path):
    return FailingStore() if kind == "store" else path


@pytest.fixture
def opened(kind, location):
    """A function that opens a log with a batcher, given ``Threads`` or ``Tasks``, and options."""
    all_opened = []

    def open_callers(cls, registry=REGISTRY, **options):
        all_opened.append(cls(kind, location, registry=registry, **options))
        return all_opened[-1]

    yield open_callers
    for each in all_opened:
        each.end()
    assert batcher_threads() == []


@pytest.fixture(params=[Threads, Tasks])
def cls(request):
    return request.param


@pytest.fixture
def callers(opened, cls):
    return opened(cls, max_record_bytes=1000)


@pytest.fixture
def threads(opened):
    return opened(Threads)


@pytest.fixture
def tasks(opened):
    return opened(Tasks)
