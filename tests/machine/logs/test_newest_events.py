"""``events(last=n)`` yields the newest events, at a cost that does not depend on the earlier ones."""

from pathlib import Path
from random import Random

import pytest

import wal
from support.commands import run
from support.costs import measure
from support.machines import REGISTRY, nothing
from support.shops import Shop, Unnumbered, careful, order, place

KINDS = {"records": {"registry": REGISTRY}, "values": {"codec": Unnumbered(type(order())), "state_codec": None}}


def indexes(pairs):
    return [index for index, _ in pairs]


def check_ranges(shop, first, end):
    for last in 0, 1, 3, 7, 99:
        for stop in None, -1, 1, first, 9, 99:
            before = min(end if stop is None else stop, end)
            found = [(index, event.cents) for index, event in shop.events(stop=stop, last=last)]
            assert found == [(index, index) for index in range(max(before - last, first), before)]


@pytest.mark.one_quick_case
def test_the_newest_events_come_oldest_first_across_snapshots_and_restarts(shops):
    with shops(snapshot_every=4) as shop:
        check_ranges(shop, 1, 1)
        for index in range(1, 15, 2):
            shop.transact(place, index, index + 1)
        check_ranges(shop, 1, 15)
    with shops() as shop:
        check_ranges(shop, 1, 15)


@pytest.mark.one_quick_case
def test_removed_events_are_left_out(shops, small_segments):
    with shops(keep_events=False) as shop:
        for index in range(1, 14):
            shop.update(order(index, "ada" * 500))
            if index % 3 == 0:
                shop.snapshot()  # an automatic one is skipped while another runs in the background
    with shops(keep_events=False) as shop:
        newest = indexes(shop.events(last=99))
        assert newest == indexes(shop.events()) and newest[0] > 1
        check_ranges(shop, newest[0], 14)


def test_wrong_arguments_are_refused_with_advice(local_shops):
    with local_shops() as shop:
        for arguments, error, message in [
            ({"start": 1, "last": 1}, ValueError, "not both"),
            ({"last": -1}, ValueError, "last must be at least 0"),
            ({"last": "1"}, TypeError, "last must be an integer"),
            ({"start": -20}, wal.UnavailableError, "last=20"),
        ]:
            with pytest.raises(error, match=message):
                next(shop.events(**arguments))


@pytest.mark.slow
def test_the_lost_events_of_a_salvaged_log_do_not_count(memory):
    with wal.StateMachine(memory / "damaged", nothing, 0) as machine:
        for save in [b"a"] * 4, [b"needle"] * 9, [b"b"] * 2:
            machine.transact(lambda tx, save=save: [*map(tx.update, save)])
    [file] = memory.glob("damaged/*.wal")
    file.write_bytes(file.read_bytes().replace(b"needle", b"noodle"))
    assert run("salvage", memory / "damaged", memory / "salvaged")[0] == 0
    with wal.StateMachine(memory / "salvaged", nothing, 0) as machine:
        for stop in 3, 8, 15, 16:
            left = [index for index in (1, 2, 3, 4, 14, 15) if index < stop]
            for last in range(1, 9):
                assert indexes(machine.events(stop=stop, last=last)) == left[-last:]


def bytes_read(location, kind, events, every, moment):
    """Return what the first ``events(last=20)`` reads, just after a snapshot, 30 events later, or after reopening."""

    def open_shop():
        return wal.StateMachine(location, careful, Shop(), snapshot_every=every or events, **KINDS[kind])

    shop = open_shop()
    for _ in range(events // 10 + (3 if moment == "later" else 0)):
        shop.transact(place, *[1] * 10)
    if moment == "reopened":
        shop.close()
        shop = open_shop()
    found = []
    with shop:
        cost = measure(lambda: found.extend(shop.events(last=20)))
        assert indexes(found) == [*range(shop.state.orders - 19, shop.state.orders + 1)]
    return cost["bytes"] + 20 * cost["names"]


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["snapshot", "later", "reopened"])
@pytest.mark.parametrize(("locate", "events"), [(Path, 3000), (Path.as_uri, 500)], ids=["directory", "store"])
@pytest.mark.parametrize("every", [250, None], ids=["many snapshots", "one snapshot"])
@pytest.mark.parametrize("kind", KINDS)
def test_ten_times_the_history_takes_less_than_twice_the_bytes(
    memory, monkeypatch, kind, every, locate, events, moment
):
    monkeypatch.setattr("wal._remote.values.writer.RECENT_BYTES", 0)
    short, long = (
        bytes_read(locate(memory / str(count)), kind, count, every, moment) for count in (events, 10 * events)
    )
    assert 0 < long < 2 * short


def test_a_store_does_not_download_everything_since_the_previous_snapshot(memory):
    with wal.StateMachine(memory.as_uri(), careful, Shop(), registry=REGISTRY) as shop:
        for _ in range(100):
            shop.update(order())
        shop.snapshot()
    with wal.StateMachine(memory.as_uri(), careful, Shop(), registry=REGISTRY) as shop:
        assert measure(lambda: [*shop.events(last=5)])["requests"] < 25


@pytest.mark.parametrize("packed", [False, True])
def test_the_end_of_a_long_segment_gives_what_the_whole_one_does(memory, packed):
    """Events vary in size, replace each other, and contain the frames of another log."""
    with wal.WAL.create(memory / "other") as other:
        other.save(None, [wal.Entry(index, b"foreign") for index in range(1, 300)])
    frames, random, expected = min(memory.glob("other/*.wal")).read_bytes().rstrip(b"\0"), Random(1), []
    with wal.open_storage(memory / "log", packed=packed, replace=True, sync=False)[0] as storage:
        for number in range(200):
            del expected[max(len(expected) - random.choice([0, 0, 0, 2]), 0) :]
            data = b"%d" % number + (frames if random.random() < 0.3 else b"")
            entries = [wal.Entry(len(expected) + 1 + each, data) for each in range(random.randint(1, 2))]
            storage.save(None, entries)
            expected += entries
    with wal.StateMachine(memory / "log", nothing, 0, registry=wal.RecordRegistry()) as machine:
        machine.snapshot()
    for last in range(1, 80, 6):
        with wal.StateMachine(memory / "log", nothing, 0, registry=wal.RecordRegistry()) as machine:
            assert [event for _, event in machine.events(last=last)] == expected[-last:]


@pytest.mark.slow(everywhere=True)
def test_paging_backwards_reads_the_log_a_few_times_at_most(memory):
    def page_backwards():
        for stop in range(1201, 1, -30):
            assert indexes(shop.events(stop=stop, last=30)) == [*range(stop - 30, stop)]

    with wal.StateMachine(memory, careful, Shop(), registry=REGISTRY, snapshot_every=30) as shop:
        for _ in range(40):
            shop.transact(place, *[1] * 30)
    size = sum(file.stat().st_size for file in sorted(memory.glob("*.wal"))[:-1])
    with wal.StateMachine(memory, careful, Shop(), registry=REGISTRY) as shop:
        assert measure(page_backwards)["bytes"] < 6 * size
