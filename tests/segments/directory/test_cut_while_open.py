"""Something cuts or replaces the segment of an open log. Opening it again must report the saves that were synced."""

import os
import shutil
from contextlib import suppress
from dataclasses import dataclass
from itertools import product

import pytest

import wal
from support.logs import SMALL, segments
from wal._disk import processes
from wal._segments.directory import directory
from wal._segments.directory.high_water import FAILED, UNSYNCED, HighWaterWriter, decode_high_water_mark
from wal._values.local import shared_writer

pytestmark = pytest.mark.posix("changing a segment that is locked")

KEPT, COUNT = 3, 6


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int
    value: str


class Records:
    def __init__(self, **options):
        self.options = {"registry": wal.RecordRegistry(entry=Put), "segment_bytes": SMALL, **options}

    def open(self, path, **options):
        return wal.read_wal(path, create=True, **self.options, **options)[0]

    def save(self, log, text):
        log.save(None, [Put(wal.NEXT, text)])

    def start_segment(self, log):
        self.save(log, "x" * SMALL)
        self.save(log, "in a new segment")

    def count(self, log):
        return log.last_index


class Storage(Records):
    def open(self, path, **options):
        return wal.open_storage(path, **self.options, **options)[0]

    def start_segment(self, log):
        log.save_snap(wal.SnapshotData(1, b"state"))


class Values(Records):
    def open(self, path, **options):
        return wal.Log(path, None, segment_bytes=SMALL, **options)

    def save(self, log, text):
        log.append(text.encode())

    def count(self, log):
        return len(list(log))


class Jobs(Values):
    class Queue(wal.Queue):
        _segment_bytes = SMALL

    def open(self, path):
        return self.Queue(path)

    def save(self, log, text):
        log.put(text.encode())

    def count(self, log):
        return len(log)


class Events(Values):
    def open(self, path, **options):
        return wal.StateMachine(path, lambda count, _: count + 1, 0, **options)

    def save(self, log, text):
        log.update(text.encode())

    def start_segment(self, log):
        log.snapshot()

    def count(self, log):
        return log.state


class RecordEvents(Events):
    def open(self, path, **options):
        return super().open(path, registry=self.options["registry"], **options)

    def save(self, log, text):
        log.update(Put(wal.NEXT, text))


KINDS = {
    "wal": Records(),
    "packed": Records(packed=True),
    "storage": Storage(),
    "values": Values(),
    "queue": Jobs(),
    "machine": Events(),
    "machine on records": RecordEvents(),
}
UNSYNCED_KINDS = ["wal", "packed", "storage", "values"]


def replace(segment, data):
    segment.with_name("new").write_bytes(data)
    segment.with_name("new").replace(segment)


CHANGES = {
    "cut between saves": lambda segment, old: os.truncate(segment, old.end),
    "cut inside a record": lambda segment, old: os.truncate(segment, old.end + 20),
    "cut to zero": lambda segment, old: os.truncate(segment, 0),
    "overwritten": lambda segment, old: segment.write_bytes(old.open),
    "overwritten by a closed copy": lambda segment, old: segment.write_bytes(old.closed),
    "replaced": lambda segment, old: replace(segment, old.open),
    "replaced by a closed copy": lambda segment, old: replace(segment, old.closed),
    "deleted": lambda segment, old: segment.unlink(),
}
SEQUELS = ["late save", "prompt save", "new segment", "close", "kill"]


@dataclass
class Old:
    """The segment when it had ``KEPT`` saves."""

    open: bytes
    closed: bytes
    end: int


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    """A writer looks whether its files were moved only when the test says that time has passed."""
    now = [1.0]
    for module in directory, shared_writer:
        monkeypatch.setattr(module, "monotonic", lambda: now[0])
    return now


def save(kind, log, count):
    for _ in range(count):
        kind.save(log, "an acknowledged save")


def begin(kind, path):
    with kind.open(path) as log:
        save(kind, log, KEPT)
        data = segments(path)[-1].read_bytes()
    return Old(data, segments(path)[-1].read_bytes(), list(wal.salvage(path))[-1].end)


def finish(kind, log, path, sequel, clock):
    """Go on as a program might, and close the log."""
    with suppress(wal.WALError, FileNotFoundError):
        if sequel == "late save":
            clock[0] += 1
        if sequel.endswith("save"):
            save(kind, log, 1)
        elif sequel == "new segment":
            kind.start_segment(log)
        elif sequel == "erase":
            log.reset(log.last_index + 1, erase=True)
    left = {file: file.read_bytes() for file in path.iterdir() if file.is_file()}
    with suppress(wal.WALError):
        log.close()
    if sequel == "kill":
        for file, data in left.items():
            file.write_bytes(data)


def check_reported(kind, path, change):
    for _ in range(2):
        with pytest.raises(wal.CorruptionError), kind.open(path) as log:
            kind.count(log)
    wal.repair(path, force=True)
    if kind is KINDS["machine"]:  # it refuses a snapshot of the lost events
        for snapshot in path.glob("*.snap"):
            snapshot.unlink()
    with kind.open(path) as log:
        assert kind.count(log) == (0 if change in ("cut to zero", "deleted") else KEPT)
        save(kind, log, 1)
    assert wal.verify(path).damage is None


def cases(kinds):
    """All combinations. Those that are not slow have each pair of a change and a sequel once."""
    for number, (change, sequel) in enumerate(product(CHANGES, SEQUELS)):
        for position, kind in enumerate(kinds):
            marks = () if position == number % len(kinds) else pytest.mark.slow
            yield pytest.param(KINDS[kind], change, sequel, marks=marks, id=f"{kind}-{change}-{sequel}")


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("kind", "change", "sequel"), list(cases(list(KINDS))))
def test_the_loss_is_reported_until_it_is_accepted(memory, clock, kind, change, sequel):
    old = begin(kind, memory)
    log = kind.open(memory)
    save(kind, log, COUNT - KEPT)
    CHANGES[change](segments(memory)[-1], old)
    finish(kind, log, memory, sequel, clock)
    check_reported(kind, memory, change)


@pytest.mark.parametrize(("kind", "change", "sequel"), list(cases(UNSYNCED_KINDS)))
@pytest.mark.slow(everywhere=True)
def test_later_unsynced_saves_do_not_hide_the_loss_of_synced_ones(memory, clock, kind, change, sequel):
    old = begin(kind, memory)
    with kind.open(memory, sync=False) as log:  # closing syncs
        save(kind, log, COUNT - KEPT)
    log = kind.open(memory, sync=False)
    save(kind, log, 2)
    CHANGES[change](segments(memory)[-1], old)
    finish(kind, log, memory, sequel, clock)
    check_reported(kind, memory, change)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("kind", UNSYNCED_KINDS)
@pytest.mark.parametrize("change", ["cut between saves", "cut inside a record", "overwritten", "replaced"])
@pytest.mark.parametrize("sequel", ["late save", "kill"])
def test_unsynced_saves_are_no_loss(memory, clock, kind, change, sequel):
    old = begin(kind := KINDS[kind], memory)
    log = kind.open(memory, sync=False)
    save(kind, log, 2)
    CHANGES[change](segments(memory)[-1], old)
    finish(kind, log, memory, sequel, clock)
    with kind.open(memory) as log:
        assert kind.count(log) == KEPT


@pytest.mark.parametrize("kind", ["wal", "values"])
def test_what_was_synced_in_one_segment_says_nothing_about_the_next(memory, clock, kind):
    begin(kind := KINDS[kind], memory)
    log = kind.open(memory, sync=False)
    kind.start_segment(log)
    os.truncate(segments(memory)[-1], list(wal.salvage(memory))[-1].offset)
    finish(kind, log, memory, "late save", clock)
    with kind.open(memory) as log:
        assert kind.count(log) == KEPT + 1


@pytest.mark.parametrize("kind", ["wal", "values"])
@pytest.mark.parametrize("change", ["cut between saves", "overwritten"])
def test_the_first_save_after_opening_is_refused_too(memory, kind, change):
    old = begin(kind := KINDS[kind], memory)
    with kind.open(memory) as log:
        save(kind, log, 1)
    with kind.open(memory) as log:
        CHANGES[change](segments(memory)[-1], old)
        with pytest.raises(wal.WALFailedError, match=r"the segment was (truncated|overwritten)"):
            save(kind, log, 1)
    check_reported(kind, memory, change)


@pytest.mark.parametrize("sequel", ["prompt save", "erase", "close"])
@pytest.mark.parametrize("change", ["cut inside a record", "replaced by a closed copy"])
def test_losing_the_last_record_is_no_torn_write_once_the_writer_has_seen_it(memory, clock, change, sequel):
    old = begin(kind := KINDS["wal"], memory)
    log = kind.open(memory)
    save(kind, log, 1)
    assert log.first_index == 1  # so that erasing needs no lookup
    CHANGES[change](segments(memory)[-1], old)
    finish(kind, log, memory, sequel, clock)
    check_reported(kind, memory, change)


@pytest.mark.parametrize(
    ("change", "sequel"),
    [("cut between saves", "kill"), ("overwritten", "close"), ("replaced", "late save"), ("replaced", "close")],
)
def test_a_reboot_does_not_hide_the_loss_of_values(memory, clock, monkeypatch, change, sequel):
    old = begin(kind := KINDS["values"], memory)
    log = kind.open(memory)
    save(kind, log, 2)
    CHANGES[change](segments(memory)[-1], old)
    finish(kind, log, memory, sequel, clock)
    boot = processes.boot_id()
    monkeypatch.setattr(processes, "boot_id", lambda: boot ^ 1)
    check_reported(kind, memory, change)


@pytest.mark.parametrize("kind", ["wal", "values"])
def test_a_segment_that_was_replaced_by_a_full_copy_has_lost_nothing(memory, clock, kind):
    begin(kind := KINDS[kind], memory)
    log = kind.open(memory)
    save(kind, log, COUNT - KEPT)
    replace(segment := segments(memory)[-1], segment.read_bytes())
    finish(kind, log, memory, "late save", clock)
    with kind.open(memory) as log:
        assert kind.count(log) == COUNT


def test_the_writer_of_a_moved_log_does_not_stop_those_at_its_new_path(memory, clock):
    with wal.open(memory / "old") as log:
        shutil.move(memory / "old", memory / "new")
        with wal.open(memory / "new") as successor:
            clock[0] += 1
            with pytest.raises(wal.WALFailedError, match="moved"):
                log.append(b"refused")
            assert successor.append(b"accepted") == 1


def test_a_backup_can_still_be_put_over_the_segment_of_a_closed_log(memory):
    old = begin(kind := KINDS["wal"], memory)
    with kind.open(memory) as log:
        save(kind, log, 2)
    segments(memory)[-1].write_bytes(old.closed)
    with kind.open(memory) as log:
        assert kind.count(log) == KEPT


@pytest.mark.parametrize(("flags", "synced_end"), [(0, 200), (UNSYNCED, 0), (FAILED, 0)])
def test_a_tail_of_0_6_is_not_taken_for_more_than_it_says(flags, synced_end):
    writer = HighWaterWriter()
    writer.publish(100, 1, None)
    earlier, writer.flags = bytes(writer.data), flags
    writer.publish(200, 2, None)
    for rest in b"", earlier[292:]:  # 0.6 writes 292 bytes, and leaves what follows
        assert decode_high_water_mark(bytes(writer.data[:292]) + rest).synced_end == synced_end


def test_after_a_forced_repair_a_machine_refuses_the_snapshot_of_lost_events(memory):
    with (kind := KINDS["machine"]).open(memory) as machine:
        for _ in range(2):
            save(kind, machine, KEPT)
            machine.snapshot()
        os.truncate(segments(memory)[-1], list(wal.salvage(memory))[-1].offset)
    wal.repair(memory, force=True)
    with pytest.raises(wal.CorruptionError, match="move that snapshot"):
        kind.open(memory)
    _, newer = sorted(memory.glob("*.snap"))
    newer.unlink()
    with kind.open(memory) as machine:
        assert machine.state == COUNT - 1
