"""A bucket checks no predecessor, so a delayed request can get the number of an object that was deleted meanwhile."""

import pytest

import wal
from wal._values.bookmark import BOOKMARK_BYTES
from wal._values.remote import versions
from wal.stores import ObjectStore

obstore = pytest.importorskip("obstore")

KEPT = 5
MANY = 2 * KEPT + 1
"""After this many objects, the earlier ones have been deleted."""


@pytest.fixture
def store(monkeypatch):
    monkeypatch.setattr(versions, "KEPT", KEPT)
    with wal.open(store := ObjectStore("memory:///")) as log:
        log.extend([b"value"] * 100)
    return store


@pytest.fixture
def delay_next(monkeypatch):
    """``delay_next(series, meanwhile)`` calls a function before the next object of a series is created."""
    put, delayed = obstore.put, {}

    def delayed_put(bucket, path, *arguments, **options):
        delayed.pop(path.rpartition("/")[0], lambda: None)()
        return put(bucket, path, *arguments, **options)

    monkeypatch.setattr(obstore, "put", delayed_put)
    return delayed.__setitem__


def consume(consumer, count):
    for _ in range(count):
        assert consumer.poll(1, timeout_s=0)
        consumer.commit(consumer.position + 1)


def take_turns(store, steps):
    for step in steps:
        if step == "remove":
            wal.remove_consumer(store, "shipper")
        else:
            with wal.consumer(store, "shipper") as successor:
                consume(successor, step)


@pytest.mark.parametrize(
    "steps",
    [[MANY], [MANY, MANY], [1] * 9 + [MANY], ["remove", MANY], [3, "remove"], [3, "remove", 2, "remove", MANY]],
    ids=str,
)
def test_a_delayed_commit_is_fenced(store, delay_next, steps):
    with wal.consumer(store, "shipper") as replaced:
        consume(replaced, 2)
        delay_next("consumers/shipper", lambda: take_turns(store, steps))
        with pytest.raises(wal.FencedError):
            consume(replaced, 1)


def test_a_slow_opener_fences_a_busy_consumer(store, delay_next):
    with wal.consumer(store, "shipper") as busy:
        delay_next("consumers/shipper", lambda: consume(busy, MANY))
        with wal.consumer(store, "shipper") as slow:
            assert slow.position == MANY
            with pytest.raises(wal.FencedError):
                consume(busy, 1)


def test_a_slow_opener_registers_a_consumer_that_was_removed_meanwhile(store, delay_next):
    with wal.consumer(store, "shipper") as earlier:
        consume(earlier, 1)
        delay_next("consumers/shipper", lambda: (consume(earlier, 2), wal.remove_consumer(store, "shipper")))
        with wal.consumer(store, "shipper") as slow:
            assert slow.position == 0
            consume(slow, 5)


def test_a_slow_registration_still_holds_back_the_log(store, delay_next):
    def change_the_registry():
        with wal.consumer(store, "other") as other:
            for _ in range(MANY):
                other.seek("newest")

    delay_next("registry", change_the_registry)
    with wal.consumer(store, "shipper") as slow, wal.open(store, keep=wal.Keep(consumed=True)) as log:
        log.append(b"value")
        assert len(slow.poll(timeout_s=0)) == 101


def test_a_position_without_fences_is_resumed(store):
    take_turns(store, [2])
    series = store.series("consumers/shipper")
    newest = series.read(3)
    series.delete([3])
    series.create(3, newest[:BOOKMARK_BYTES] + newest[-16:])  # as release 0.7 writes it
    with wal.consumer(store, "shipper") as consumer:
        assert consumer.position == 2
        consume(consumer, MANY)


@pytest.mark.parametrize("steps", [[MANY], [3, "remove"]], ids=str)
@pytest.mark.parametrize("polls_again", [False, True])
def test_a_commit_after_a_lost_reply_is_fenced(store, monkeypatch, steps, polls_again):
    def lose_reply(*arguments, put=obstore.put, **options):
        put(*arguments, **options)
        raise ConnectionResetError

    store.timeout_s = 0
    with wal.consumer(store, "shipper") as replaced:
        batch = replaced.poll(1)
        with monkeypatch.context() as patch, pytest.raises(wal.StoreUnavailableError):
            patch.setattr(obstore, "put", lose_reply)
            replaced.commit(batch[-1][0])
        take_turns(store, steps)
        if polls_again:
            batch = replaced.poll(5)
        for _ in range(2):
            with pytest.raises(wal.FencedError):
                replaced.commit(batch[-1][0])
