"""Each race between two users of a log in a directory. Two objects stand for two processes."""

from contextlib import ExitStack, suppress
from functools import partial

import pytest

import wal
from support.turns import Turns
from wal._disk import processes
from wal._segments.format.value_batch import QUEUE
from wal._values.log import Log
from wal.testing import SimulatedDisk

PATH = SimulatedDisk.top / "log"
SEGMENT_BYTES = 1000


@pytest.fixture
def turns(monkeypatch):
    return Turns(monkeypatch, "wal._values")


def open_log(disk, **options):
    return Log(PATH, None, segment_bytes=SEGMENT_BYTES, fs=disk, **options)


def read(disk):
    with wal.open(PATH, "r", fs=disk) as reader:
        return dict(reader)


def check_intact(disk, acknowledged, caplog):
    """The values are visible and durable, nothing was taken for a torn write, and the log is unlocked."""
    assert not disk.is_locked(PATH)
    assert read(disk) == read(SimulatedDisk(disk.synced_files())) == acknowledged
    assert not caplog.records


CALLS = {
    "append": lambda log: {log.append(b"first"): b"first"},
    "start a segment": lambda log: log._backend.start_segment(log._commits),
    "publish that it is full": lambda log: log._backend.mark_full(log._commits),
    "close": Log.close,
}


@pytest.mark.parametrize("call", CALLS)
def test_no_call_of_a_writer_loses_a_concurrent_append(turns, caplog, call):
    for _ in turns:
        with open_log(disk := turns.disk()) as log, open_log(disk) as other:
            other.append(b"before")
            first, second = turns.run(partial(CALLS[call], log), lambda: {other.append(b"second"): b"second"})
            check_intact(disk, {1: b"before"} | (first or {}) | second, caplog)


HOUSEKEEPING = {
    "trim": lambda log: log.trim(1),
    "reclaim": lambda log: log._backend.reclaim(log._commits, 1),
    **{name: call for name, call in CALLS.items() if name != "append"},
}


@pytest.mark.parametrize("call", HOUSEKEEPING)
def test_no_thread_unlocks_the_log_while_another_appends(turns, caplog, call):
    """The threads share one descriptor, so its lock does not keep them apart."""

    def check_locked(change):
        assert disk.is_locked(PATH) or not change.startswith("write")

    options = {"metadata": QUEUE} if call == "trim" else {"keep": wal.Keep(consumed=True)}
    for _ in turns:
        with open_log(disk := turns.disk(points=["fsync"]), **options) as log:
            if call == "reclaim":
                wal.consumer(PATH, "shipper", fs=disk).close()
            disk.before_change = check_locked
            assert turns.run(partial(log.append, b"value"), partial(HOUSEKEEPING[call], log))[0] == log.last_index == 1
            assert not caplog.records


def test_a_new_writer_shows_that_it_is_alive_before_it_unlocks_the_log(turns):
    """Or another would take itself for the only one."""

    def has_a_lock():
        return disk.is_locked(PATH) or disk.is_locked(PATH / "tail")

    for _ in turns:
        disk = turns.disk(points=["lock_shared"])
        log, is_locked = turns.run(partial(open_log, disk), has_a_lock)
        log.close()
        assert is_locked


def test_an_owner_never_unlocks_its_log():
    with open_log(disk := SimulatedDisk(), owned=True) as log:
        assert disk.is_locked(PATH)
        for call in partial(log.append, b"value"), partial(log.trim, 2):
            call()
            assert disk.is_locked(PATH)


@pytest.mark.parametrize("found", ["no log", "a log of a killed writer"])
def test_two_writers_can_open_a_log_at_once(turns, caplog, found):
    def open_and_append(value):
        return {logs.enter_context(open_log(disk)).append(value): value}

    before = SimulatedDisk()
    with open_log(before):
        files = None if found == "no log" else before.files()
    for _ in turns:
        with ExitStack() as logs:
            disk = turns.disk(files, ["relock_directory", "lock_shared", "rename"])
            first, second = turns.run(lambda: open_and_append(b"first"), lambda: open_and_append(b"second"))
            assert len(first | second) == 2
            check_intact(disk, first | second, caplog)


def test_a_log_and_a_queue_cannot_both_be_created_in_one_directory(turns):
    def create(open_it):
        with suppress(wal.WALExistsError), open_it(PATH, fs=disk):
            return True
        return False

    for _ in turns:
        disk = turns.disk(points=["relock_directory"])
        assert sorted(turns.run(lambda: create(wal.open), lambda: create(wal.Queue))) == [False, True]


def test_the_last_of_two_writers_that_close_at_once_syncs_the_log(turns):
    for _ in turns:
        disk = turns.disk(points=["relock_directory", "unlock", "unlock_directory"])
        one, other = open_log(disk, sync=False), open_log(disk, sync=False)
        one.append(b"one")
        other.append(b"two")
        turns.run(one.close, other.close)
        assert read(SimulatedDisk(disk.synced_files())) == {1: b"one", 2: b"two"}


def test_a_consumer_is_not_removed_while_it_is_opened(turns):
    """Or it would commit to a deleted file, and nothing would be retained for it."""

    def open_consumer():
        return wal.consumer(PATH, "shipper", missing_ok=True, fs=disk)

    def remove():
        with suppress(wal.WALLockedError):
            wal.remove_consumer(PATH, "shipper", fs=disk)

    for calls in (open_consumer, remove), (remove, open_consumer):
        for _ in turns:
            disk = turns.disk(points=["open", "relock_directory", "unlink"])
            open_consumer().close()
            with next(filter(None, turns.run(*calls))):
                assert disk.is_locked(PATH / "consumers" / "shipper")


def test_one_of_two_new_consumers_gets_the_name(turns):
    def open_consumer():
        with suppress(wal.WALLockedError):
            return wal.consumer(PATH, "shipper", missing_ok=True, fs=disk)

    for _ in turns:
        disk = turns.disk({"log": None, "log/consumers": None}, ["relock_directory", "rename", "fsync"])
        (winner,) = filter(None, turns.run(open_consumer, open_consumer))
        winner.close()


def test_a_reader_returns_no_unsynced_value_of_a_writer_that_opens_the_log_meanwhile(turns, monkeypatch):
    """A power cut has left an outdated tail file, so the reader has no limit when it starts."""
    monkeypatch.setattr(processes, "boot_id", lambda: 0)

    class Stalled(BaseException):
        pass

    def stall(_):
        raise Stalled

    def write():
        log = logs.enter_context(open_log(disk))
        with pytest.MonkeyPatch.context() as patch, suppress(Stalled):
            patch.setattr(disk, "fdatasync", stall)
            log.append(b"unsynced")

    with open_log(before := SimulatedDisk()) as log:
        log.append(b"durable")
        files = before.files()
    with open_log(before) as log:
        log.append(b"durable")
        files = before.files() | {"log/tail": files["log/tail"]}
    for _ in turns:
        with ExitStack() as logs:
            disk = turns.disk(files, ["pread"])
            cursor = logs.enter_context(wal.open(PATH, "r", fs=disk))._cursor(1)
            seen, _ = turns.run(cursor.read, write)
            assert dict(seen).items() <= read(SimulatedDisk(disk.synced_files())).items()


def test_a_trim_by_another_writer_does_not_fail_an_append_that_checks_the_size(turns):
    class Disk(SimulatedDisk):
        def open(self, path, flags):
            if path.suffix == ".wal":
                turns.point()
            return super().open(path, flags)

    with open_log(before := SimulatedDisk()) as log:
        log.append(bytes(SEGMENT_BYTES))
        log.append(b"in the second segment")
    for _ in turns:
        disk = Disk(before.files())
        with open_log(disk, keep=wal.Keep(consumed=True, bytes=1_000_000)) as log, open_log(disk) as other:
            assert turns.run(lambda: log.append(b"value"), lambda: other.trim(2)) == (3, 2)
