"""The Windows platform module: everywhere against a model of NTFS, and on Windows also against the real API."""

import ctypes
import errno
import gc
import logging
import os
from contextlib import suppress
from functools import partial
from itertools import cycle, repeat

import pytest

import wal
from crash.crashes import PATH, Watch, check
from crash.plan import SMALL, Plan, write
from support.interrupts import Interrupt
from support.logs import open_descriptors
from support.ntfs import BAD_NETPATH, NTFS, ModelledWindows, refusal
from wal._disk import windows
from wal._disk.files import CREATE, OPERATING_SYSTEM, READ, READ_WRITE, File, open_directory, sync_directory
from wal.testing import SimulatedDisk


@pytest.fixture
def ntfs(monkeypatch):
    gc.collect()  # finalizers of real files must not reach the model, and vice versa
    model = NTFS(SimulatedDisk())
    monkeypatch.setattr(windows, "win32", model)
    monkeypatch.setattr(windows, "_descriptors", {})
    monkeypatch.setattr(windows, "RETRY_S", 0)
    yield model
    gc.collect()
    assert not model.handles


@pytest.fixture(params=["model", "real"] if os.name == "nt" else ["model"])
def top(request, tmp_path):
    return request.getfixturevalue("ntfs").disk.top if request.param == "model" else tmp_path


@pytest.fixture
def fs(top):
    return ModelledWindows() if top == SimulatedDisk.top else OPERATING_SYSTEM


def test_locks_do_not_block_reads_or_writes(fs, top):
    with File(fs, top / "tail", CREATE) as first, File(fs, top / "tail", READ_WRITE) as second:
        for number, lock in enumerate([fs.lock_shared, fs.lock, fs.relock_directory]):
            lock(first.fd)
            first.write(b"a", 0)
            second.write(b"%d" % number, 1)
            assert second.read(0, 1 << 20) == b"a%d" % number


def test_repeated_and_converted_locks_need_one_unlock(fs, top):
    with File(fs, top / "tail", CREATE) as first, File(fs, top / "tail", READ_WRITE) as second:
        for lock in fs.lock_shared, fs.lock_shared, fs.lock, fs.lock, fs.lock_shared:
            lock(first.fd)
            with pytest.raises(BlockingIOError):
                fs.lock(second.fd)
        fs.unlock(first.fd)
        fs.lock(second.fd)


def test_a_writer_and_the_lock_of_etcd_exclude_each_other(fs, top):
    with wal.WAL.create(top / "log", fs=fs, **SMALL) as log:
        log.save(None, [wal.Entry(1, b"one")])
        etcd = File(fs, top / "log" / f"{0:016x}-{0:016x}.wal", READ_WRITE)
        with pytest.raises(BlockingIOError):
            windows.win32.lock_byte(etcd.fd, 0, exclusive=True)
        assert wal.WALReader(top / "log", fs=fs).read_all().entries == [wal.Entry(1, b"one")]
    with etcd:
        windows.win32.lock_byte(etcd.fd, 0, exclusive=True)
        with pytest.raises(wal.WALLockedError):
            wal.read_wal(top / "log", fs=fs)
        windows.win32.unlock_byte(etcd.fd, 0)


def test_the_name_of_a_deleted_file_is_free_while_a_reader_has_it_open(fs, top):
    with File(fs, top / "file", CREATE) as old:
        old.write(b"old", 0)
        fs.unlink(old.path)
        assert fs.listdir(top) == []
        with pytest.raises(FileNotFoundError):
            File(fs, old.path, READ)
        File(fs, old.path, CREATE).close()
        assert not fs.is_at(old.fd, old.path)
        assert old.read(0, 9) == b"old"
    assert windows.win32.listdir(top) == ["file"]


def test_a_half_deleted_file_goes_with_the_next_deletion(fs, top):
    for name in ".deleted-0123", "file":
        File(fs, top / name, CREATE).close()
    assert fs.listdir(top) == ["file"]
    assert len(windows.win32.listdir(top)) == 2, "readers change nothing"
    fs.unlink(top / "file")
    assert windows.win32.listdir(top) == []


def test_the_lock_file_cannot_be_deleted_except_with_its_directory(fs, top):
    fs.mkdir(top / "log")
    with open_directory(fs, top / "log") as directory:
        fs.lock_directory(directory.fd)
        with pytest.raises(PermissionError):
            windows.win32.delete(top / "log" / ".lock")
        fs.rmdir(top / "log")
        fs.unlock_directory(directory.fd)
    assert fs.listdir(top) == []


def test_deleting_waits_for_a_virus_scanner(fs, top, monkeypatch):
    File(fs, top / "file", CREATE).close()
    scanners = [windows.win32.create_file(top / "file", windows.GENERIC_READ, 0, deletable=False) for _ in range(3)]
    monkeypatch.setattr(windows, "sleep", lambda _: None)
    with pytest.raises(PermissionError):
        fs.unlink(top / "file")
    monkeypatch.setattr(windows, "sleep", lambda _: windows.win32.close(scanners.pop()))
    fs.unlink(top / "file")
    assert (scanners, fs.listdir(top)) == ([], [])


def test_rotation_waits_for_a_scanner_that_has_mapped_the_segment(ntfs, monkeypatch):
    monkeypatch.setattr(windows, "sleep", lambda _: ntfs.mapped.clear())
    entries = [wal.Entry(index, bytes(1000)) for index in range(1, 9)]
    with wal.WAL.create(PATH, fs=ModelledWindows(), segment_bytes=4096) as log:
        ntfs.mapped.add(PATH / f"{0:016x}-{0:016x}.wal")
        for entry in entries:
            log.save(None, [entry])
    assert not ntfs.mapped
    assert wal.WALReader(PATH, fs=ModelledWindows()).read_all().entries == entries


@pytest.mark.parametrize("code", [windows.ACCESS_DENIED, windows.SHARING_VIOLATION])
@pytest.mark.slow
def test_a_log_outlasts_a_passing_refusal_of_every_access(ntfs, code, caplog):
    ntfs.refusals, fs = cycle([code, code, 0]), ModelledWindows()
    with wal.Log(PATH, None, keep=wal.Keep(consumed=True), segment_bytes=2000, fs=fs) as log:
        with wal.Consumer(PATH, "c", None, "oldest", fs=fs) as consumer:
            for index in range(1, 21):
                assert log.append(bytes(500)) == index
                assert consumer.poll(timeout_s=0) == [(index, bytes(500))]
                consumer.commit(index)
        assert log.first_index > 10
    assert not caplog.records


@pytest.mark.parametrize("holder", ["reader", "mapping"])
def test_erasing_names_a_deleted_segment_that_is_still_held(ntfs, holder, monkeypatch):
    fs, hidden = ModelledWindows(), PATH / f"{windows.DELETED}{bytes(8).hex()}"
    monkeypatch.setattr(os, "urandom", bytes)
    with wal.WAL.create(PATH, fs=fs, segment_bytes=4096) as log:
        log.save(None, [wal.Entry(1, b"secret")])
        with File(fs, PATH / f"{0:016x}-{0:016x}.wal", READ) as reader:
            if holder == "mapping":
                reader.close()
                ntfs.mapped.add(hidden)
            for _ in range(2):
                with pytest.raises(wal.WALLockedError, match="still has it open") as caught:
                    log.reset(2, erase=True)
                assert (caught.value.path, log.first_index) == (hidden, 2)
        ntfs.mapped.clear()
        log.reset(2, erase=True)
        assert not any(b"secret" in data for data in ntfs.disk.synced_files().values() if data)


def test_a_lasting_denial_is_reported(ntfs):
    ntfs.refusals = repeat(windows.ACCESS_DENIED)
    with pytest.raises(PermissionError):
        File(ModelledWindows(), PATH, CREATE)


def test_a_denial_with_a_known_cause_is_not_waited_for(ntfs, monkeypatch):
    monkeypatch.setattr(windows, "sleep", pytest.fail)
    with pytest.raises(IsADirectoryError):
        File(ModelledWindows(), ntfs.disk.top, READ)
    ntfs.refusals = iter([0, windows.ACCESS_DENIED])  # as in the root of a drive, where users cannot add files
    sync_directory(ModelledWindows(), ntfs.disk.top)


@pytest.mark.parametrize("action", ["rename", "remove"])
@pytest.mark.slow
@pytest.mark.wine
def test_a_directory_waits_for_a_scanner_that_has_a_file_in_it_open(fs, top, monkeypatch, action):
    fs.mkdir(top / "old")
    scanner = File(fs, top / "old" / "file", CREATE)
    monkeypatch.setattr(windows, "sleep", lambda _: scanner.close())
    with scanner:
        if action == "rename":
            fs.rename(top / "old", top / "new")
        else:
            fs.unlink(scanner.path)
            fs.rmdir(top / "old")
    assert fs.listdir(top) == (["new"] if action == "rename" else [])


def test_an_unreachable_share_is_not_an_empty_one(ntfs):
    ntfs.refusals = repeat(BAD_NETPATH)
    with pytest.raises(OSError, match="Win32 error 53"):
        wal.exists(PATH, fs=ModelledWindows())


def test_read_only_descriptors_can_be_synced(ntfs):
    fs = ModelledWindows()
    with File(fs, PATH, CREATE) as writer, File(fs, PATH, READ) as reader:
        writer.write(b"data", 0)
        reader.sync()
    sync_directory(fs, PATH.parent)
    assert ntfs.disk.synced_files() == {PATH.name: b"data"}


def test_a_failed_flush_is_never_retried(ntfs):
    flushes = []

    def flush(fd):
        flushes.append(fd)
        raise refusal(windows.SHARING_VIOLATION)

    ntfs.flush = flush
    with File(ModelledWindows(), PATH, CREATE) as file, pytest.raises(PermissionError):
        file.sync()
    with pytest.raises(PermissionError):
        sync_directory(ModelledWindows(), PATH.parent)
    assert len(flushes) == 2


def test_two_writers_rotate_and_trim_while_others_read(fs, top):
    open_log = partial(wal.Log, top / "log", None, keep=wal.Keep(consumed=True), segment_bytes=2000, fs=fs)
    with open_log() as first, open_log() as second, wal.Consumer(top / "log", "c", None, "oldest", fs=fs) as consumer:
        with File(fs, top / "log" / f"{0:016x}-{0:016x}.wal", READ):
            for index in range(1, 41):
                value = b"%500d" % index
                assert (first, second)[index % 2].append(value) == index
                assert consumer.poll(timeout_s=0) == [(index, value)]
                consumer.commit(index)
            assert first.first_index > 20


@pytest.mark.proof
def test_a_power_cut_on_windows_loses_nothing_and_the_log_opens_on_posix(ntfs, effort, count, caplog):
    caplog.set_level(logging.CRITICAL, logger="wal")
    for seed in range(effort(quick=1, full=10, deep=100)):
        plan, ntfs.disk = Plan(seed), SimulatedDisk()
        with Watch(ntfs.disk, partial(check, plan), subsets=effort(quick=0, full=10, deep=50), seed=seed) as watch:
            write(PATH, plan, -1, effort(quick=12, full=30, deep=30), watch.report, fs=ModelledWindows(), **SMALL)
            watch.look()
        assert not watch.failure, f"seed {seed}"
        count(crashes_of_simulated_windows=watch.crashes)


@pytest.mark.windows("handles")
def test_an_interrupt_leaks_no_handle(tmp_path):
    def use():
        with open_directory(OPERATING_SYSTEM, tmp_path) as directory:
            OPERATING_SYSTEM.lock_directory(directory.fd)
            OPERATING_SYSTEM.fsync(directory.fd)
            assert OPERATING_SYSTEM.is_at(directory.fd, tmp_path)

    use()
    with Interrupt(0) as rehearsal:
        use()
    before = set(open_descriptors())
    # On every platform, an interrupt before the first line of ``close`` leaks the descriptor.
    code = windows.Windows.close.__code__
    for number, place in enumerate(rehearsal.places, 1):
        if place != f"call {code.co_filename}:{code.co_firstlineno}":
            with suppress(KeyboardInterrupt), Interrupt(number):
                use()
            assert set(open_descriptors()) <= before, place
            (tmp_path / ".lock").unlink(missing_ok=True)  # fails if a handle without a descriptor is left


@pytest.mark.windows("MAX_PATH")
def test_paths_can_be_long_and_not_ascii(tmp_path):
    path = tmp_path / "журнал".ljust(245 - len(str(tmp_path)), "_")  # its segments exceed the limit
    with wal.open(path) as log:
        log.append(b"value")
    with wal.consumer(path, "reader") as consumer:
        assert consumer.poll() == [(1, b"value")]


@pytest.mark.windows("MAX_PATH")
def test_a_shared_directory_can_have_a_long_path(tmp_path):
    url = (tmp_path / "a".ljust(254 - len(str(tmp_path)), "_")).as_uri()  # Wine cannot resolve a longer one
    for index in 1, 2:
        with wal.open(url) as log, wal.consumer(url, "reader") as consumer:
            assert log.append(b"value") == log.trim(index) == index
            assert consumer.poll() == [(index, b"value")]
            consumer.commit(index)


@pytest.mark.windows("error codes")
@pytest.mark.parametrize(
    ("code", "cls", "number"),
    [
        (23, OSError, errno.EIO),  # a bad sector
        (483, OSError, errno.EIO),
        (1117, OSError, errno.EIO),
        (39, OSError, errno.ENOSPC),
        (windows.ACCESS_DENIED, PermissionError, errno.EACCES),
    ],
)
def test_a_failed_read_has_the_class_and_errno_that_it_has_elsewhere(tmp_path, monkeypatch, code, cls, number):
    def fail(*_):
        ctypes.set_last_error(code)
        return False

    with File(OPERATING_SYSTEM, tmp_path / "file", CREATE) as file, monkeypatch.context() as patch:
        patch.setattr(windows.win32._kernel, "ReadFile", fail)
        with pytest.raises(OSError) as raised:
            file.read(0, 1)
    error = raised.value
    assert (type(error), error.errno, error.winerror) == (cls, number, code)
    assert error.filename == (str(tmp_path / "file") if number == errno.EIO else None)
