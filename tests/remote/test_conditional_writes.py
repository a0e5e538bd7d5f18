"""Opening refuses a store that replaces objects, and does not mistake a race with trimming for one."""

import pytest

import wal
from support.failing_store import FailingStore
from wal._remote.objects import LogObjects
from wal.stores import MemoryStore

FENCE = 2
"""The number that the second opener of an empty log tries first."""


class Interrupted(FailingStore):
    """A view of a store that runs one step before each attempt to create the fence: the fence, and then its test."""

    def __init__(self, store, *steps):
        super().__init__()
        self._store, self.steps = store, list(steps)
        self._series = store._series

    def series(self, name):
        return super().series(name) if name == "log" else self._store.series(name)

    def before(self, request, number):
        if (request, number) == ("create", FENCE) and self.steps:
            self.steps.pop(0)()


@pytest.fixture(autouse=True)
def no_pause(monkeypatch):
    monkeypatch.setattr("wal._remote.log.GIVE_WAY_S", 0)


@pytest.fixture
def store():
    return MemoryStore()


def write_and_trim(owner, store):
    for value in b"one", b"two", b"three":
        owner.append(value)
    owner.trim(3)
    assert store.series("log").read(FENCE) is None


def test_an_opener_tries_again_if_a_late_request_deletes_its_fence(store):
    with wal.open(store) as owner:
        view = Interrupted(store, lambda: write_and_trim(owner, store), lambda: store.series("log").delete([FENCE]))
        with wal.open(view) as log:
            assert not view.steps
            log.append(b"four")
            assert list(log) == [(3, b"three"), (4, b"four")]
        with pytest.raises(wal.FencedError):
            owner.append(b"too late")


def test_an_opener_is_fenced_if_the_next_owner_repeats_the_deletion(store):
    def take_over_and_trim():
        with wal.open(store) as log:
            log.append(b"four")
            log.trim(4)
        assert store.series("log").read(FENCE) is None

    with wal.open(store) as owner, pytest.raises(wal.FencedError, match="at the same time"):
        wal.open(Interrupted(store, lambda: write_and_trim(owner, store), take_over_and_trim))
    with wal.open(store) as log:
        assert list(log) == [(4, b"four")]


def test_a_store_that_replaces_objects_is_refused_at_once_although_the_log_has_grown(store):
    class Replacing(Interrupted):
        def before(self, request, number):
            super().before(request, number)
            if request == "create":
                store.series("log").delete([number])

    with wal.open(store) as owner:
        first = LogObjects(store).read(1)
        with pytest.raises(wal.StoreRefusedError, match="conditional writes"):
            wal.open(Replacing(store, lambda: write_and_trim(owner, store)))
        assert LogObjects(store).read(1) == first
        assert owner.append(b"four") == 4


def test_a_store_that_replaces_only_new_objects_is_refused(store):
    wal.open(store).close()
    with pytest.raises(wal.StoreRefusedError, match="conditional writes"):
        wal.open(Interrupted(store, lambda: None, lambda: store.series("log").delete([FENCE])))
