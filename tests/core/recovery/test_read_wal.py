"""``read_wal`` with ``create=True`` and ``lazy=True``."""

import gc
import inspect
import shutil
import subprocess
import sys
import tracemalloc
from collections.abc import Sequence
from types import SimpleNamespace

import pytest

import wal
from support.formats import BOTH_FORMATS
from support.logs import segments
from support.unsynced import UNSYNCED, Unsynced
from wal import CommitState, Entry, SnapshotMarker
from wal._core.recovery import opening

pytestmark = BOTH_FORMATS


class CountingReads(Unsynced):
    bytes_read = 0

    def pread(self, fd, length, offset):
        data = super().pread(fd, length, offset)
        self.bytes_read += len(data)
        return data


def fill(path, saves, each, size):
    with wal.WAL.create(path, fs=UNSYNCED) as log:
        for first in range(1, saves * each, each):
            log.save(None, [Entry(index, bytes(size)) for index in range(first, first + each)])


@pytest.mark.parametrize("lazy", [False, True])
def test_create_makes_a_log_once(path, lazy):
    with pytest.raises(wal.WALNotFoundError, match="create=True"):
        wal.read_wal(path)
    log, *contents = wal.read_wal(path, create=True, metadata=b"first", lazy=lazy)
    with log:
        assert contents == [b"first", CommitState(), []]
        log.save(CommitState(1), [Entry(1)])
        with pytest.raises(wal.WALLockedError):
            wal.read_wal(path, create=True)
    log, *contents = wal.read_wal(path, create=True, metadata=b"second", lazy=lazy)
    with log:
        assert contents == [b"first", CommitState(1), [Entry(1)]]


def test_create_opens_the_log_of_a_faster_process(path, monkeypatch):
    create_log = opening.create_log
    monkeypatch.setattr(opening, "create_log", lambda *arguments: fill(path, 1, 2, 0) or create_log(*arguments))
    log, _, _, entries = wal.read_wal(path, create=True)
    log.close()
    assert entries == [Entry(1), Entry(2)]


def test_create_does_not_hide_that_the_log_of_a_snapshot_is_missing(path):
    with pytest.raises(wal.WALNotFoundError):
        wal.read_wal(path, SnapshotMarker(5), create=True)
    assert not path.exists()


def test_lazy_entries_behave_like_the_list(path):
    with wal.WAL.create(path, segment_bytes=200_000, fs=UNSYNCED, replace=True) as log:
        for first in range(1, 300, 10):
            log.save(None, [Entry(index, b"%d" % first * 1000) for index in range(first, first + 15)])
        log.save_snap(SnapshotMarker(3))
    expected = wal.WALReader(path, SnapshotMarker(3)).read_all().entries
    log, _, _, entries = wal.read_wal(path, SnapshotMarker(3), lazy=True)
    with log:
        log.save(None, [Entry(log.last_index + 1)])
        assert isinstance(entries, Sequence)
        assert (len(entries), list(entries), list(reversed(entries))) == (len(expected), expected, expected[::-1])
        for position in 0, 17, -1, -302, slice(5, 9), slice(-3, 999), slice(9, 5), slice(1, -1, 7), slice(250, 3, -99):
            assert entries[position] == expected[position]
        assert entries.index(expected[40]) == 40
        assert expected[0] in entries
        with pytest.raises(IndexError):
            entries[len(expected)]
        log.truncate_after(100)
        with pytest.raises(wal.UnavailableError):
            list(entries)


@pytest.mark.parametrize(("saves", "each", "size"), [(200, 1, 100_000), (100, 1000, 1)], ids=["large", "tiny"])
@pytest.mark.proof
def test_lazy_replay_takes_bounded_memory_and_reads_the_log_a_few_times(path, saves, each, size):
    fill(path, saves, each, size)
    fs = CountingReads()
    tracemalloc.start()
    try:
        log, _, _, entries = wal.read_wal(path, lazy=True, fs=fs)
        with log:
            assert sum(1 for _ in entries) == log.last_index
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 5_000_000
    assert fs.bytes_read < 4 * sum(segment.stat().st_size for segment in segments(path))


@pytest.mark.proof
@pytest.mark.linux("/proc/self/status")
@pytest.mark.timeout(3600)
def test_a_process_replays_gigabytes_in_less_than_100_mb(path, effort):
    """5 GB in 100-byte entries with ``--effort full``."""
    saves = effort(quick=20, full=50_000, deep=50_000)
    replay = "log, *_, entries = wal.read_wal(sys.argv[1], lazy=True); print(sum(1 for _ in entries)); log.close()"
    program = f"import sys, wal; {replay}; print(open('/proc/self/status').read())"
    try:
        fill(path, saves, 1000, 100)
        words = subprocess.check_output([sys.executable, "-c", program, path], text=True).split()
    finally:
        shutil.rmtree(path)
    peak = int(words[words.index("VmHWM:") + 1]) * 1024
    print(f"peak RSS: {peak / 1e6:.0f} MB")
    assert int(words[0]) == saves * 1000
    assert peak < 100_000_000


def test_a_pending_save_keeps_its_log_open(path):
    pending = wal.WAL.create(path).submit(None, [Entry(1)])
    gc.collect()
    pending.wait()
    with pytest.warns(ResourceWarning):
        del pending
        gc.collect()
    assert wal.WALReader(path).last_index == 1


def test_help_names_every_option():
    for call in wal.read_wal, wal.WAL.create:
        assert [name for name in wal.Options.__annotations__ if f"``{name}" not in inspect.getdoc(call)] == []


def test_lazy_entries_give_no_position_for_what_is_not_among_them(path):
    with wal.WAL.create(path, fs=UNSYNCED) as log:
        log.save(None, [Entry(1), Entry(2)])
    log, _, _, entries = wal.read_wal(path, lazy=True)
    with log:
        for arguments in [Entry(3)], [Entry(1, b"other")], ["no entry"], [Entry(1), 1], [Entry(2), 0, 1]:
            with pytest.raises(ValueError, match="is not among the entries"):
                entries.index(*arguments)


def test_a_wrong_index_between_two_right_ones_is_refused(path):
    class Misread(Entry):
        @classmethod
        def unmarshal(cls, data):
            index = Entry.unmarshal(data).index
            return cls(7 if index == 2 else index)

    with wal.WAL.create(path, fs=UNSYNCED) as log:
        log.save(None, [Entry(1), Entry(2), Entry(3)])
    with pytest.raises(wal.CorruptionError, match="found entry 7 in place of 2") as caught:
        wal.read_wal(path, registry=wal.RecordRegistry(entry=Misread))
    assert [caught.value.path] == segments(path)


def test_recovery_does_not_skip_a_record_type_for_which_it_has_no_rule(path, monkeypatch):
    """As if the type had been added to the format, but not to recovery."""
    with wal.WAL.create(path, fs=UNSYNCED) as log:
        log.save(wal.CommitState(1), [Entry(1)])
    without_states = SimpleNamespace(**wal.RecordType.__members__ | {"STATE": None})
    monkeypatch.setattr("wal._core.recovery.rules.RecordType", without_states)
    with pytest.raises(wal.CorruptionError, match="record type 3 is unknown"):
        wal.read_wal(path)
