"""Passing over covered entries that no longer decode is cheap, and never swallows a signal handler's exception."""

import signal
from contextlib import suppress
from dataclasses import dataclass

import pytest

import wal
from wal._runtime import interrupts

COUNT = 200


class TimeLimit(ValueError):
    pass


def plain(number, frame):
    raise TimeLimit


def without_arguments(number, frame):
    del number, frame
    raise TimeLimit


def with_other_arguments(number, frame):
    number, frame = signal.Signals(number).name, frame.f_lineno
    raise TimeLimit


def once(number, frame):
    signal.signal(number, signal.SIG_IGN)
    raise TimeLimit


def registry(on_retired):
    @dataclass
    class Command(wal.LogEntry):
        index: int

        def marshal(self):
            return b"%d" % self.index

        @classmethod
        def unmarshal(cls, data):
            if int(data) <= COUNT:
                try:
                    on_retired(int(data))
                except Exception as error:
                    raise ValueError("this kind of entry is retired") from error
            return cls(int(data))

    return wal.RecordRegistry(entry=Command)


@pytest.fixture
def log(path):
    before = registry(lambda index: None)
    with wal.open_storage(path, registry=before)[0] as storage:
        storage.save(None, [*map(before.entry, range(1, COUNT + 1))])
        storage.save(None, [before.entry(COUNT + 1)])
        storage.save_snap(wal.SnapshotData(COUNT, b"state"))
    return path


def open_storage(path, registry):
    storage, found = wal.open_storage(path, registry=registry)
    storage.close()
    return found.entries


def read_wal(path, registry):
    log, _, _, entries = wal.read_wal(path, wal.SnapshotMarker(COUNT), registry=registry)
    log.close()
    return entries


def follow(path, registry):
    with wal.WALReader(path, wal.SnapshotMarker(COUNT), registry=registry).follow(timeout_s=0) as follower:
        return [record.value for record in follower if record.type is wal.RecordType.ENTRY]


each_way = pytest.mark.parametrize("read", [open_storage, read_wal, follow])


@each_way
def test_the_signal_handlers_are_not_listed_for_each_entry(log, read, monkeypatch):
    listings, list_handlers = [], interrupts._signal_handlers
    monkeypatch.setattr(interrupts, "_signal_handlers", lambda: listings.append(1) or list_handlers())
    assert [entry.index for entry in read(log, registry(lambda index: {}[index]))] == [COUNT + 1]
    assert len(listings) < COUNT / 10


@pytest.mark.one_quick_case
@each_way
@pytest.mark.parametrize("handler", [plain, without_arguments, with_other_arguments, once])
def test_a_signal_handlers_exception_is_not_taken_for_one_more_retired_entry(log, read, handler):
    def refuse(index):
        if index == COUNT // 2:
            signal.signal(signal.SIGTERM, handler)  # only now, after many entries have failed without it
            signalled.append(index)
            signal.raise_signal(signal.SIGTERM)
        with suppress(AttributeError):
            handler(signal.SIGTERM, None)  # the program also calls it as an ordinary function
        raise KeyError(index)

    before, signalled = signal.getsignal(signal.SIGTERM), []
    try:
        with pytest.raises(TimeLimit):
            read(log, registry(refuse))
    finally:
        signal.signal(signal.SIGTERM, before)
    assert signalled == [COUNT // 2]


def test_a_handler_that_was_missed_after_its_removal_is_found_while_it_is_installed():
    before, found = signal.getsignal(signal.SIGTERM), []
    try:
        for afterwards in signal.SIG_IGN, without_arguments:
            signal.signal(signal.SIGTERM, without_arguments)
            try:
                signal.raise_signal(signal.SIGTERM)
            except TimeLimit as error:
                signal.signal(signal.SIGTERM, afterwards)
                found.append(interrupts.find_interrupt(error) is error)
    finally:
        signal.signal(signal.SIGTERM, before)
    assert found[-1]
