"""JSON values and records that are converted many at a time behave as they do one by one."""

from dataclasses import dataclass

import pytest

import wal
from support.unsynced import UNSYNCED
from wal._codec.encoding.bulk import RUN_VALUES

COUNT = RUN_VALUES + 50
PLACES = pytest.mark.parametrize("place", [0, 7, RUN_VALUES, COUNT - 1])


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int
    value: str = ""


@dataclass
class Delete(wal.JSONRecord, wal.LogEntry):
    index: int


def puts(first=1):
    return [Put(index, "v" * (index % 9)) for index in range(first, first + COUNT)]


def create(path, **options):
    return wal.WAL.create(path, registry=wal.RecordRegistry(entry=Put), fs=UNSYNCED, **options)


@pytest.mark.parametrize("packed", [False, True])
def test_a_list_is_stored_like_an_iterator(tmp_path, packed):
    for name, convert in {"list": list, "tuple": tuple, "iterator": iter}.items():
        with create(tmp_path / name, packed=packed) as log:
            assert log.save(None, convert(puts())) == range(1, COUNT + 1)
    records = {tuple((each.type, each.data) for each in wal.salvage(path)) for path in tmp_path.iterdir()}
    assert [len(each) >= COUNT for each in records] == [True]
    if not packed:  # a list is divided into smaller batches
        assert len({segment.read_bytes() for segment in tmp_path.glob("*/*.wal")}) == 1


@pytest.mark.one_quick_case
@PLACES
@pytest.mark.parametrize(
    "spoil",
    [
        lambda index: Put(index + 1),
        lambda index: Put(float(index)),
        lambda index: Put(index, 5),
        lambda index: Put(index, "v" * 1000),
        lambda index: Put(wal.NEXT),
        lambda index: Delete(index),
        lambda index: None,
    ],
    ids=["gap", "float", "wrong field", "too large", "NEXT", "other class", "None"],
)
def test_one_bad_entry_in_a_list_raises_what_it_does_in_an_iterator(path, place, spoil):
    entries = puts()
    entries[place] = spoil(place + 1)
    errors = set()
    with create(path, max_record_bytes=500) as log:
        for given in entries, iter(entries):
            with pytest.raises(wal.WALError) as caught:
                log.save(None, given)
            errors.add((caught.type, str(caught.value)))
        assert (len(errors), log.last_index) == (1, 0)


@pytest.mark.parametrize("first", [0, -5, 2**64 - COUNT])
def test_a_list_with_indexes_out_of_range_is_rejected(path, first):
    with create(path) as log, pytest.raises(wal.IndexOrderError):
        log.save(None, puts(first))


@PLACES
@pytest.mark.slow(everywhere=True)
def test_one_bad_value_rejects_all(tmp_path, place):
    codec = wal.JSON(Put)
    with wal.open(tmp_path / "log", codec=codec, fs=UNSYNCED) as log, wal.Queue(tmp_path / "q", codec) as queue:
        for bad, error in (Put(1, 5), wal.RecordTypeError), (Put(1, "v" * 8_000_000), wal.EntryTooLargeError):
            values = puts()
            values[place] = bad
            with pytest.raises(error):
                log.extend(values)
            with pytest.raises(error):
                queue.put(*values)
        assert log.extend(puts()) == queue.put(*puts()) == range(1, COUNT + 1)
        assert log[:] == puts()
        with queue.take() as job:
            assert job == puts()[0]


@PLACES
def test_the_values_before_an_undecodable_one_are_read(path, place):
    values = puts()
    values[place] = Delete(0)
    with wal.open(path, codec=wal.JSON(Put, Delete), fs=UNSYNCED) as log:
        log.extend(values)
    found = []
    with wal.open(path, "r", codec=wal.JSON(Put)) as log, pytest.raises(wal.RecordTypeError) as caught:
        found.extend(value for _, value in log)
    assert found == values[:place]
    assert f"value {place + 1} of" in str(caught.value)


def test_a_state_machine_names_the_event_that_it_cannot_decode(path):
    def count(state, event):
        return state + 1

    with wal.StateMachine(path, count, 0, codec=wal.JSON(Put, Delete), fs=UNSYNCED) as machine:
        for event in Put(1), Put(2), Put(3), Delete(4), Put(5):
            machine.update(event)
    for snapshot in path.glob("*.snap"):
        snapshot.unlink()
    with pytest.raises(wal.RecordTypeError) as caught:
        wal.StateMachine(path, count, 0, codec=wal.JSON(Put), fs=UNSYNCED)
    assert "event 4 of" in str(caught.value)
