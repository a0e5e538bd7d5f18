"""The work that a call does, counted in Python calls."""

import gc
import sys
from dataclasses import dataclass

import pytest

import wal
from support.formats import BOTH_FORMATS
from wal import Entry

pytestmark = BOTH_FORMATS


def calls_of(function, *arguments):
    """Return the names of the functions that a call runs, except for the platform layer and the checksum."""
    names = []

    def profile(frame, event, _):
        module = frame.f_globals.get("__name__", "")
        is_ours = module.startswith("wal.") and not module.startswith(("wal._disk", "wal._segments.format.checksum"))
        if event == "call" and (is_ours or module == __name__):
            names.append(frame.f_code.co_qualname)

    gc.disable()
    sys.setprofile(profile)
    try:
        function(*arguments)
    finally:
        sys.setprofile(None)
        gc.enable()
    return names


def next_entries(log, count):
    return [Entry(log.last_index + 1 + number, bytes(100)) for number in range(count)]


def test_saving_and_opening_make_no_call_per_entry(path):
    with wal.WAL.create(path) as log:
        assert len(calls_of(log.save, None, next_entries(log, 10_000))) < 1000
    assert len(calls_of(lambda: wal.WAL.open(path).close())) < 4000


@dataclass
class Number(wal.LogEntry):
    index: int

    def marshal(self):
        return b"%d" % self.index

    @classmethod
    def unmarshal(cls, data):
        return cls(int(data))


def test_a_custom_entry_makes_one_round_trip_and_is_not_decoded_by_open(path):
    registry = wal.RecordRegistry(entry=Number)
    with wal.WAL.create(path, registry=registry) as log:
        names = calls_of(log.save, None, list(map(Number, range(1, 1001))))
    assert names.count("Number.marshal") == names.count("Number.unmarshal") == 1000
    assert calls_of(lambda: wal.WAL.open(path, registry=registry).close()).count("Number.unmarshal") < 10


OPERATIONS = {
    "entry": lambda log: log.entry(log.last_index // 2),
    "truncate_after": lambda log: log.truncate_after(log.last_index - 1),
    "truncate_before": lambda log: log.truncate_before(log.last_index // 2),
    "reset": lambda log: log.reset(1),
}


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("name", OPERATIONS)
def test_the_cost_does_not_grow_with_the_log(memory, name):
    costs = []
    for saves in 30, 300:
        with wal.WAL.create(memory / str(saves)) as log:
            for _ in range(saves):
                log.save(None, next_entries(log, 50))
        with wal.WAL.open(log.path) as log:
            costs.append(len(calls_of(OPERATIONS[name], log)))
    assert costs[1] < 2 * costs[0]
