"""Another process acts between two requests whose order matters. The simulator finds these cases only in long runs."""

import itertools
import shutil
import threading

import pytest

import wal
from support.failing_store import FailingStore
from support.logs import HANG
from support.races import just_before
from support.waiting import wait_until
from wal._disk.files import OPERATING_SYSTEM
from wal._remote import log as remote_log
from wal._remote.objects import LogObject, LogObjects
from wal._remote.stores.directory import DirectorySeries
from wal._remote.stores.memory import MemorySeries
from wal._remote.values import StoredValues, ValueWriter
from wal.stores import DirectoryStore, MemoryStore, ObjectStore


def view(store):
    """Return a store as another process sees it, without its hooks."""
    other = MemoryStore()
    other._series = store._series
    return other


def write_and_trim(writer):
    """Leave only a new value, and the object that says so."""
    for _ in range(2):
        writer.commit([b"value"])
    writer.trim(writer.extent())
    writer.delete_trimmed()


@pytest.mark.parametrize("kind", ["directory", "bucket"])
def test_an_object_after_the_wrong_one_is_refused_each_time_and_never_appears(memory, kind):
    if kind == "bucket":
        pytest.importorskip("obstore")
    series = (ObjectStore("memory:///") if kind == "bucket" else DirectoryStore(memory)).series("log")
    series.create(1, b"other owner")
    assert [series.create(2, b"next", after=b"this") for _ in range(2)] == [False, False]
    assert series.read(2) is None


def test_of_two_threads_one_creates_an_object_in_memory():
    class Objects(dict):
        def __setitem__(self, number, data):
            if data == b"first":
                second.start()
                wait_until(lambda: not second.is_alive() or series._lock.locked(), pause_s=0.001)
            super().__setitem__(number, data)

    series, results = MemorySeries(), []
    series._objects = Objects()
    second = threading.Thread(target=lambda: results.append(series.create(1, b"second")))
    assert series.create(1, b"first")
    second.join(HANG)
    assert results == [False]


def test_a_directory_has_no_hole_while_objects_are_deleted(memory, monkeypatch):
    """A reader that probes would take a hole for the end."""

    def unlink(path):
        left.append(list(series.numbers()))
        path.unlink()

    series, left = DirectoryStore(memory).series("log"), []
    for number in range(1, 5):
        series.create(number, b"object")
    monkeypatch.setitem(vars(OPERATING_SYSTEM), "unlink", unlink)
    series.delete([2, 1, 3])
    assert left == [[1, 2, 3, 4], [2, 3, 4], [3, 4]]


def test_a_value_is_not_counted_before_the_store_has_it():
    writer, seen = ValueWriter(store := FailingStore()), []
    store.before = lambda *_: seen.append(writer.last_index)
    writer.commit([b"value"])
    assert (set(seen), writer.last_index) == ({0}, 1)


def test_a_busy_owner_can_see_the_claim_before_the_opener_tries_its_fence(monkeypatch):
    ValueWriter(store := MemoryStore())
    claims = []
    just_before(monkeypatch, remote_log, "_create_fence", lambda: claims.extend(store.series("claims").numbers()))
    ValueWriter(store)
    assert claims == [1, 2]


def test_an_opener_does_not_fence_a_log_of_another_kind_that_has_just_been_created(monkeypatch):
    store, queues = MemoryStore(), []
    just_before(monkeypatch, remote_log, "_create_fence", lambda: queues.append(wal.Queue(store)))
    with pytest.raises(wal.WALExistsError):
        wal.open(store)
    with queues[0] as queue:
        queue.put(b"job")


def test_an_opener_leaves_no_gap_if_the_store_loses_the_object_that_it_has_read(monkeypatch):
    ValueWriter(store := MemoryStore()).commit([b"lost"])
    just_before(monkeypatch, remote_log, "_create_fence", lambda: store.series("log").delete([2]))
    with pytest.raises(wal.CorruptionError, match="went back"):
        ValueWriter(store)
    assert list(store.series("log").numbers()) == [1]


def test_a_log_continues_after_an_object_although_a_trim_hides_its_end_from_the_listing(monkeypatch):
    def numbers(start):
        write_and_trim(writer)
        return [1] if start == 1 else []

    writer = ValueWriter(store := MemoryStore())
    writer.commit([b"value"])
    monkeypatch.setattr((objects := LogObjects(store)).requests, "numbers", numbers)
    monkeypatch.setattr(objects.floors, "_log", writer.objects.requests)
    assert objects.continues_after(1)


@pytest.mark.parametrize("missing_safeguard", ["floors", "anchor"])
def test_a_trim_does_not_hide_the_end_from_a_reader_that_probes(memory, monkeypatch, missing_safeguard):
    """An earlier release creates no floors. A late request may bring back the object where probing starts."""

    def has(series, *arguments):
        if series is reader.objects.requests.series and next(probes) == number:
            anchor = series.read(2)
            write_and_trim(writer)
            if missing_safeguard == "floors":
                shutil.rmtree(path / "floor")
            else:
                series.create(2, anchor)
        return original(series, *arguments)

    original = DirectorySeries.has
    for number in itertools.count():
        writer = ValueWriter(DirectoryStore(path := memory / str(number)))
        writer.commit([b"value"])
        reader, probes = StoredValues(DirectoryStore(path)), itertools.count()
        reader.look()
        writer = ValueWriter(DirectoryStore(path))  # its fence outlives the trim, and then looks like the end
        for _ in range(2):
            writer.commit([b"value"])
        with monkeypatch.context() as patch:
            patch.setattr(DirectorySeries, "has", has)
            assert reader.last_index >= 3
        if writer.last_index == 3:
            break


def test_an_object_that_is_trimmed_just_before_it_is_read_is_not_reported_as_damage(monkeypatch):
    def find(number):
        if number == 2:
            write_and_trim(writer)
        return original(number)

    writer = ValueWriter(store := MemoryStore())
    for _ in range(2):
        writer.commit([b"value"])
    original = (reader := StoredValues(store)).objects.find
    monkeypatch.setattr(reader.objects, "find", find)
    with pytest.raises(wal.CompactedError):
        reader.read(2)


def test_an_owner_that_was_replaced_notices_it_while_its_own_write_is_on_its_way():
    def before(request, number):
        del store.before
        ValueWriter(view(store))
        with pytest.raises(wal.FencedError):
            writer.check_not_taken_over()

    writer = ValueWriter(store := FailingStore())
    store.before = before
    with pytest.raises(wal.FencedError):
        writer.commit([b"value"])


def test_an_owner_notices_a_takeover_although_a_write_that_began_during_its_check_was_trimmed():
    def before(request, number):
        del store.before
        writer.commit([b"value"])
        write_and_trim(ValueWriter(view(store)))

    writer = ValueWriter(store := FailingStore())
    store.before = before
    with pytest.raises(wal.FencedError):
        writer.check_not_taken_over()


def test_a_check_in_the_middle_of_a_close_leaves_no_connection():
    class Store(FailingStore):
        def before(self, request, number):
            self.is_connected = True

        def close(self):
            self.is_connected = False
            if checks:
                checks.pop()()

    writer = ValueWriter(store := Store())
    checks = [writer.check_not_taken_over]
    writer.close()
    assert not store.is_connected


def test_erasing_sweeps_after_its_last_deletion(monkeypatch):
    """On Windows, a file that another program has open remains after its deletion, and only the sweep reports that."""

    def delete(series, numbers):
        remains.extend(number for number in numbers if series.read(number))
        original(series, numbers)

    remains, original = [], MemorySeries.delete
    monkeypatch.setattr(MemorySeries, "delete", delete)
    monkeypatch.setattr(MemorySeries, "sweep", lambda *_: remains.clear(), raising=False)
    writer = ValueWriter(store := MemoryStore())
    write_and_trim(writer)
    store.series("log").create(2, LogObject(2, "a late request").encode())
    writer.log.trimming.erase_remains()
    assert store.series("log").read(2) is None and not remains
