"""Floors, the fences of consumers, and a replica after a deleted snapshot, as 0.8 wrote them, open whole."""

import shutil

import pytest

import wal
from compat.released import working_in, written_since
from compat.test_data_0_2 import REGISTRY, check_storage, fill, url


@pytest.fixture(autouse=True, scope="module", params=written_since("0.8"))
def _samples(request):
    """The samples are unpacked once. Tests that share one change only copies."""
    with working_in(f"{request.param}/logs.tar.xz", "format9"):
        yield


def values(first: int, last: int) -> list[tuple[int, bytes]]:
    return [(index, b"%d" % index) for index in range(first, last + 1)]


def append(log: wal.Log, first: int, last: int) -> None:
    for index, value in values(first, last):
        assert log.append(value) == index


def numbers(name: str, series: str) -> list[int]:
    return list(wal.stores.DirectoryStore(name).series(series).numbers())


# Floors. An owner creates one before it deletes objects, and keeps the last ten.


def check_values(name: str, first: int, last: int) -> None:
    """The log has these values, and a new owner can append and delete."""
    assert list(wal.open(url(name), "r")) == values(first, last)
    with wal.open(url(name)) as log:
        assert list(log) == values(first, last)
        append(log, last + 1, last + 30)
        log.trim(last + 30)
    assert list(wal.open(url(name), "r")) == values(last + 30, last + 30)
    assert len(numbers(name, "log")) < 10


def test_a_log_with_floors_continues() -> None:
    check_values(shutil.copytree("floors", "continued"), 35, 36)


class Overtaken:
    """A store or a series. Until the floors are listed, the log shows only its fence, as if a trim had overtaken it."""

    def __init__(self, inner, listed, name=""):
        self._inner, self._listed, self._name = inner, listed, name

    def __getattr__(self, name):
        return getattr(self._inner, name)

    def series(self, name):
        return Overtaken(self._inner.series(name), self._listed, name)

    def numbers(self, *arguments, **options):
        self._listed.add(self._name)
        is_whole = "floor" in self._listed or self._name != "log"
        return [number for number in self._inner.numbers(*arguments, **options) if is_whole or number == 1]


def test_a_floor_reveals_the_end_that_a_listing_has_missed() -> None:
    assert list(wal.open(Overtaken(wal.stores.DirectoryStore("floors"), set()), "r")) == values(35, 36)


def test_a_log_whose_owner_was_killed_in_a_trim_continues() -> None:
    check_values("unfinished", 18, 20)


def test_floors_beyond_the_end_of_a_restored_log_are_ignored() -> None:
    check_values("leftover", 1, 3)


def test_a_released_storage_continues() -> None:
    check_storage(url("storage"), 50, 60)


# Consumers. Opening or removing one creates a fence. Each position names the last ten, which are never deleted.


def consume(name: str, consumer: str, first: int, last: int) -> None:
    with wal.consumer(url(name), consumer) as opened:
        for value in values(first, last):
            assert opened.poll(max_values=1) == [value]
            opened.commit(value[0])


def test_consumers_resume() -> None:
    name = shutil.copytree("consumers", "resumed")
    with pytest.raises(FileNotFoundError):
        wal.remove_consumer(url(name), "removed")
    for consumer, position in {"restarted": 12, "busy": 200, "removed": 0, "returned": 2}.items():
        consume(name, consumer, position + 1, position + 2)
        consume(name, consumer, position + 3, position + 3)


def test_the_fence_of_an_earlier_process_stays() -> None:
    """The eleventh process may still wake up and commit, so the number that it wants must remain taken."""
    name = shutil.copytree("consumers", "fenced")
    fence = numbers(name, "consumers/restarted")[-2]
    consume(name, "restarted", 13, 220)
    assert fence in numbers(name, "consumers/restarted")


def test_a_copied_consumer_resumes() -> None:
    consume("copied", "shipper", 5, 10)


# The replica of an idle log. Deleting a snapshot has given it a base, and the earlier points have expired.


def test_a_replica_continues_after_a_deleted_snapshot() -> None:
    wal.restore(url("replica"), "first")
    assert wal.Snapshotter("first").indexes() == [20]
    check_storage("first", 20, 30)
    with (
        wal.open_storage("local-replicated", registry=REGISTRY)[0] as opened,
        wal.Replicator("local-replicated", url("replica")),
    ):
        fill(opened, 31, 40)
    wal.restore(url("replica"), "second")
    check_storage("second", 20, 40)
