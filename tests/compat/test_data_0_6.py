"""Erased logs, snapshots saved from memory after damage, and a repeated claim, as 0.6 wrote them, open whole."""

from pathlib import Path

import pytest

import wal
from compat.released import working_in, written_since
from compat.test_data_0_2 import REGISTRY, Delete, Vote, url
from compat.test_data_0_3 import check_storage
from compat.test_data_0_4 import REPLAYED, both_places, machine, place
from compat.test_data_kinds import CODEC, Bank, Moved


@pytest.fixture(autouse=True, scope="module", params=written_since("0.6"))
def _samples(request):
    """The samples are unpacked once. No two tests open the same one."""
    with working_in(f"{request.param}/logs.tar.xz", "format7"):
        yield


# Erased logs. The reset is recorded only at the start of a new segment, or in an object that has no predecessor.


def check_empty(location, committed, next_index):
    storage, found = wal.open_storage(location, registry=REGISTRY)
    with storage:
        assert (found.state, found.entries, storage.first_index) == (Vote(committed, 2), [], next_index)
        with pytest.raises(wal.CompactedError):
            storage.entry(committed)
        assert storage.save(None, [Delete(wal.NEXT, "key")]) == range(next_index, next_index + 1)


@pytest.mark.parametrize("kind", ["local", "remote", "packed"])
def test_erased(kind):
    if kind != "remote":
        wal.verify(place("erased", kind))
    check_empty(place("erased", kind), 40, 101)


@both_places
def test_erased_after_snapshot(kind):
    check_storage(place("erased-after-snapshot", kind), 20, 9, 30)


def test_unfinished_erasing():
    wal.verify("local-unfinished")
    check_empty("local-unfinished", 30, 51)
    wal.restore(url("unfinished-replica"), "local-restored")
    check_empty("local-restored", 30, 51)


# Snapshots from memory. An event before each is damaged, and the later ones do not depend on its segment.


def key(number):
    return str(number).ljust(150_000, ".")


def pad(found, event):
    number = event.cents if isinstance(event, Moved) else event.index
    REPLAYED.add(number)
    found.balances[key(number)] = number


@both_places
@pytest.mark.parametrize("events", ["records", "values"])
def test_rescued(events, kind):
    options = {"registry": None, "codec": CODEC} if events == "values" else {}
    for last in 12, 13:
        with machine(place(f"rescued-{events}", kind), pad, Bank(), **options) as opened:
            assert opened.state.balances == {key(number): number for number in range(1, last + 1)}
            assert {*range(11, last + 1)} == REPLAYED
            assert opened.update(Moved("key", last + 1) if events == "values" else Delete(wal.NEXT, "key")) == last + 1


# A repeated claim, of an opener that was killed before it took over.


def test_claim():
    last = int(Path("claimed.last").read_text())
    values = [(number, b"%d" % number) for number in range(1, last + 1)]
    with wal.open(url("claimed"), "r") as log:
        assert last > 1 and list(log) == values
    with wal.open(url("claimed")) as log:
        assert list(log) == values and log.append(b"next") == last + 1
