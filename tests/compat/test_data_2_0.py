"""JSON records of format 14. ``data/2.0/make.py`` describes them."""

from dataclasses import make_dataclass
from pathlib import Path

import pytest

import wal
from compat.released import RELEASES, import_script, working_in
from support.pages import ROOT

samples = import_script("2.0/make.py")

ARCHIVES = ["2.0/format14.tar.xz", *(f"{release}/logs.tar.xz" for release in RELEASES[RELEASES.index("1.3.3") + 1 :])]

each_kind = pytest.mark.parametrize("kind", ["local", "remote"])


@pytest.fixture(autouse=True, params=ARCHIVES)
def _samples(request):
    with working_in(request.param, "format14"):
        yield


@pytest.mark.one_quick_case
@each_kind
@pytest.mark.parametrize("name", samples.STATES)
def test_a_storage_opens_at_its_snapshot(kind, name):
    storage, found = wal.open_storage(samples.place(name, kind), registry=samples.REGISTRY)
    with storage:
        assert (found.marker, found.state) == (samples.Total(3, 30), samples.STATES[name])
        assert found.entries == samples.events(4, 6)
        assert found.entries[0].model_fields_set == {"index", "comment"}
        storage.save(None, samples.events(7, 9))


@pytest.mark.one_quick_case
@each_kind
def test_values_jobs_and_events_come_back(kind):
    with wal.open(samples.place("values", kind), "r", codec=samples.CODEC) as log:
        assert [value for _, value in log] == samples.events(1, 6)
    with wal.Queue(samples.place("jobs", kind), samples.CODEC) as queue:
        for expected in samples.events(1, 6):
            with queue.take(timeout_s=0) as job:
                assert job == expected
    with samples.machine(kind) as machine:
        assert machine.state.indexes == [1, 2, 3, 4, 5, 6]


@pytest.mark.one_quick_case
@each_kind
def test_a_class_may_lack_only_the_fields_that_a_record_lists_as_droppable(kind):
    order = make_dataclass("Order", [("index", int), ("lines", list[make_dataclass("Line", [("item", str)])])])
    refund = make_dataclass("Refund", [("index", int), ("cents", int)])
    codec = wal.JSON(order, refund, make_dataclass("Cancel", [("index", int)]))
    with wal.open(samples.place("values", kind), "r", codec=codec) as log:
        assert (log[1], log[3].lines[0].item) == (refund(1, 0), "a lamp")
        with pytest.raises(wal.RecordTypeError, match="reason"):
            log[2]


def test_the_records_are_spelled_as_they_were():
    with wal.open("local-values", "r") as log:
        assert [data for _, data in log] == [*map(samples.CODEC.encode, samples.events(1, 6))]
    stored = b"".join(path.read_bytes() for path in Path("local-initial").glob("*.wal"))
    assert b'{"Vote":{"term":0,"committed":0}}\n' in stored


def test_the_records_in_the_manual_are_those_that_are_written():
    put = make_dataclass("Put", [("key", str), ("index", int)])
    order = make_dataclass("Order", [("item", str), ("comment", str), ("index", int)])
    order = wal.stored_as("Order", droppable=["comment"])(order)
    lines = (ROOT / "docs/format.md").read_bytes().splitlines()
    assert {*map(wal.JSON(put, order).encode, [put("a", 1), order("lamp", "urgent", 2)])} <= {*lines}
