"""The simulated disk behaves as a real one, and knows what a crash leaves."""

from __future__ import annotations

import errno
import random
from collections.abc import Callable
from pathlib import Path

import pytest

import wal
from wal import CommitState, Entry
from wal._disk.files import CREATE, OPERATING_SYSTEM, READ, READ_WRITE, FileSystem
from wal._disk.simulated import Crash, SimulatedDisk

TOP = SimulatedDisk.top


def test_wrong_calls_fail_as_on_a_real_disk(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"")
    (tmp_path / "empty").mkdir()
    (tmp_path / "full").mkdir()
    (tmp_path / "full" / "file").write_bytes(b"")
    disk = SimulatedDisk({"file": b"", "empty": None, "full": None, "full/file": b""})

    wrong_calls: dict[str, Callable[[FileSystem, Path], object]] = {
        "open a missing file": lambda fs, top: fs.open(top / "nothing", READ),
        "create a file in a missing directory": lambda fs, top: fs.open(top / "nothing" / "file", CREATE),
        "create an existing file": lambda fs, top: fs.open(top / "file", CREATE),
        "create an existing directory": lambda fs, top: fs.mkdir(top / "empty"),
        "create a directory in a file": lambda fs, top: fs.mkdir(top / "file" / "inside"),
        "remove a missing file": lambda fs, top: fs.unlink(top / "nothing"),
        "rename a missing file": lambda fs, top: fs.rename(top / "nothing", top / "new"),
        "remove a directory that is not empty": lambda fs, top: fs.rmdir(top / "full"),
        "remove a missing directory": lambda fs, top: fs.rmdir(top / "nothing"),
        "list a file": lambda fs, top: fs.listdir(top / "file"),
        "list a missing directory": lambda fs, top: fs.listdir(top / "nothing"),
    }
    for name, call in wrong_calls.items():
        with pytest.raises(OSError) as real:
            call(OPERATING_SYSTEM, tmp_path)
        with pytest.raises(OSError) as simulated:
            call(disk, TOP)
        assert (type(simulated.value), simulated.value.errno) == (type(real.value), real.value.errno), name


CALLS_WITH_A_DESCRIPTOR: dict[str, tuple[object, ...]] = {
    "close": (),
    "size": (),
    "is_at": (TOP / "file",),
    "pread": (1, 0),
    "pwrite": (b"new", 0),
    "truncate": (0,),
    "fdatasync": (),
    "fsync": (),
    "lock": (),
    "lock_shared": (),
    "unlock": (),
    "lock_directory": (),
    "relock_directory": (),
    "unlock_directory": (),
}


@pytest.mark.parametrize("method", CALLS_WITH_A_DESCRIPTOR)
@pytest.mark.parametrize("is_troubled", [False, True], ids=["healthy", "file deleted and syncs failing"])
def test_a_closed_descriptor_is_refused_with_ebadf(method: str, is_troubled: bool) -> None:
    disk = SimulatedDisk({"file": b"old"})
    disk.close(file := disk.open(TOP / "file", READ_WRITE))
    if is_troubled:
        disk.unlink(TOP / "file")
        disk.fail_syncs = True
    with pytest.raises(OSError) as caught:
        getattr(disk, method)(file, *CALLS_WITH_A_DESCRIPTOR[method])
    assert caught.value.errno == errno.EBADF


def test_a_lock_excludes_other_descriptors_until_it_is_released() -> None:
    disk = SimulatedDisk({"file": b""})
    for release in (disk.unlock, disk.close):
        first, second = disk.open(TOP / "file", READ_WRITE), disk.open(TOP / "file", READ_WRITE)
        disk.lock(first)
        with pytest.raises(BlockingIOError):
            disk.lock(second)
        assert disk.is_locked(TOP / "file")
        release(first)
        disk.lock(second)
        disk.close(second)


def left(disk: SimulatedDisk, name: str) -> set[bytes | None]:
    """Return what crashes can leave of a file: its content, or ``None`` if it is gone."""
    return {crash.files.get(name, None) for crash in disk.crashes(random.Random(1), subsets=200)}


def test_what_was_synced_survives_every_crash() -> None:
    disk = SimulatedDisk()
    directory = disk.open(TOP, READ)
    file = disk.open(TOP / "file", CREATE)
    disk.pwrite(file, b"abcd", 0)
    assert left(disk, "file") >= {None, b"", b"ab", b"\0\0cd", b"abcd", b"\xa5" * 4}
    disk.fsync(file)
    assert left(disk, "file") == {None, b"abcd"}
    disk.fsync(directory)
    assert left(disk, "file") == {b"abcd"}
    disk.rename(TOP / "file", TOP / "new")
    assert {frozenset(crash.files) for crash in disk.crashes(random.Random(1))} == {
        frozenset({"file"}),
        frozenset({"new"}),
    }


def test_a_crash_can_leave_any_sectors_and_pages_of_a_write() -> None:
    disk = SimulatedDisk({"file": b"o" * 8192})
    file = disk.open(TOP / "file", READ_WRITE)
    disk.pwrite(file, b"n" * 8192, 0)

    contents = [content for content in left(disk, "file") if content is not None]

    assert {set(content) <= set(b"no\0\xa5") for content in contents} == {True}
    assert any(content[:512] != content[512:1024] and content[512:1024] == b"n" * 512 for content in contents)
    assert any(content[:4096] == b"o" * 4096 and content[4096:] == b"n" * 4096 for content in contents)
    assert any(content.find(b"n") % 512 for content in contents)


def test_a_crash_can_undo_truncating_and_extending() -> None:
    disk = SimulatedDisk({"file": b"content"})
    file = disk.open(TOP / "file", READ_WRITE)
    disk.truncate(file, 3)
    disk.truncate(file, 6)
    assert disk.files() == {"file": b"con\0\0\0"}
    assert left(disk, "file") == {b"content", b"conten", b"con", b"con\0\0\0"}


def test_a_killed_process_leaves_its_writes_unsynced_and_no_lock() -> None:
    disk = SimulatedDisk({"file": b"old"})
    file = disk.open(TOP / "file", READ_WRITE)
    disk.lock(file)
    disk.pwrite(file, b"new", 0)

    killed = disk.killed()

    assert killed.files() == {"file": b"new"}
    assert killed.synced_files() == {"file": b"old"}
    assert not killed.is_locked(TOP / "file")
    file = killed.open(TOP / "file", READ_WRITE)
    killed.fsync(file)
    assert killed.synced_files() == {"file": b"new"}
    assert disk.synced_files() == {"file": b"old"}


def test_after_a_failed_sync_the_data_is_readable_but_never_written() -> None:
    disk = SimulatedDisk({"file": b"old"})
    file = disk.open(TOP / "file", READ_WRITE)
    disk.pwrite(file, b"new", 0)
    disk.fail_syncs = True
    with pytest.raises(OSError) as caught:
        disk.fdatasync(file)
    assert caught.value.errno == errno.EIO
    disk.fail_syncs = False
    disk.fdatasync(file)
    assert disk.pread(file, 3, 0) == b"new"
    assert left(disk, "file") == {b"old"}

    disk.pwrite(file, b"new", 0)
    assert left(disk, "file") >= {b"old", b"new"}
    disk.fdatasync(file)
    assert left(disk, "file") == {b"new"}


def test_writing_the_same_bytes_again_cannot_lose_them() -> None:
    disk = SimulatedDisk({"file": b"synced"})
    file = disk.open(TOP / "file", READ_WRITE)
    disk.pwrite(file, b"synced", 0)
    assert left(disk, "file") == {b"synced"}


def test_a_log_is_recovered_from_every_crash_during_a_save() -> None:
    disk = SimulatedDisk()
    crashes: list[Crash] = []
    with wal.WAL.create(disk.top / "log", segment_bytes=4096, fs=disk) as log:
        log.save(CommitState(1), [Entry(1, b"acknowledged")])
        disk.before_change = lambda _: crashes.extend(disk.crashes(random.Random(0)))
        log.save(CommitState(3), [Entry(2, b"second"), Entry(3, b"third")])
        disk.before_change = lambda _: None

    found = set()
    for _, files in crashes:
        log, _, state, entries = wal.read_wal(disk.top / "log", segment_bytes=4096, fs=SimulatedDisk(files))
        log.close()
        found.add((state.committed, len(entries)))
    assert found == {(1, 1), (3, 3)}
