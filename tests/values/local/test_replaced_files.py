"""Writers whose files are deleted or replaced. They look for that only now and then, and here not in time."""

import errno
from contextlib import suppress

import pytest

import wal
from support.processes import in_child
from support.races import just_before
from wal._segments.directory.locks import has_writer
from wal._values.local import shared_writer
from wal._values.local.cursor import Cursor
from wal.testing import SimulatedDisk

PATH = SimulatedDisk.top / "log"


@pytest.fixture(autouse=True)
def _rare_checks(monkeypatch):
    monkeypatch.setattr(shared_writer, "CHECK_S", 3600)


def open_writer(disk):
    """Return a log that has made its periodic check."""
    log = wal.open(PATH, fs=disk)
    log.append(b"value")
    return log


def fail_append(log, disk, meanwhile=lambda: None):
    """Let the sync of an append fail. Make a call just before that sync."""

    def fail(change):
        if change == "sync":
            disk.before_change = lambda _: None
            meanwhile()
            disk.fail_syncs = True

    disk.before_change = fail
    with pytest.raises(wal.WALFailedError):
        log.append(b"failed")
    disk.fail_syncs = False


def check_has_stopped(log):
    with pytest.raises(wal.WALFailedError, match="could not write or sync"):
        log.append(b"refused")


def test_writers_meet_in_a_new_tail_file():
    with open_writer(disk := SimulatedDisk()) as old:
        disk.unlink(PATH / "tail")
        with wal.open(PATH, fs=disk) as new:
            assert old.append(b"value") == new.last_index == 2
        assert disk.is_locked(PATH / "tail"), "the old writer is alive"


def test_a_writer_with_a_deleted_tail_file_notices_a_failure_in_the_new_one():
    with open_writer(disk := SimulatedDisk()) as old:
        disk.unlink(PATH / "tail")
        with wal.open(PATH, fs=disk) as new:
            fail_append(new, disk)
            check_has_stopped(old)


def test_a_failure_is_published_in_a_new_tail_file_if_the_old_one_is_deleted():
    with open_writer(disk := SimulatedDisk()) as log, wal.open(PATH, fs=disk) as watchful:
        fail_append(log, disk, lambda: disk.unlink(PATH / "tail"))
        watchful._backend._writer._check_at = 0.0  # it finds that its file is deleted, and ignores it
        check_has_stopped(watchful)


def test_a_failure_is_published_although_no_file_can_be_opened():
    def refuse(*_):
        raise OSError(errno.EMFILE, "too many open files")

    with open_writer(disk := SimulatedDisk()) as log, open_writer(disk) as other:
        fail_append(log, disk, lambda: setattr(disk, "open", refuse))
        del disk.open
        check_has_stopped(other)


def test_a_failure_is_not_published_in_a_log_that_has_replaced_this_one():
    def replace():
        disk.rename(PATH, PATH.with_name("old"))
        successors.append(open_writer(disk))

    successors = []
    with open_writer(disk := SimulatedDisk()) as log:
        fail_append(log, disk, replace)
        with successors[0] as successor:
            assert successor.append(b"value") == 2


def test_a_rotation_deletes_nothing_in_a_log_that_has_replaced_this_one():
    with open_writer(disk := SimulatedDisk()) as log:
        disk.rename(PATH, PATH.with_name("old"))
        with open_writer(disk) as successor:

            def rotate_the_old_log(change):
                if change == "rename":
                    disk.before_change = lambda _: None
                    with suppress(wal.WALFailedError):
                        log._backend.start_segment(log._commits)

            disk.before_change = rotate_the_old_log
            assert successor.trim(2) == 2


def test_closing_unlocks_files_that_a_starting_child_still_has_open():
    """Until such a child calls ``exec``, closing a descriptor does not release its lock."""
    disk = SimulatedDisk()
    disk.close = lambda fd: None
    with open_writer(disk), wal.consumer(PATH, "shipper", fs=disk):
        pass
    assert not any(disk.is_locked(disk.top / name) for name in disk.files())


def test_a_consumer_returns_no_value_of_a_log_that_replaces_its_own_during_a_poll(monkeypatch):
    def replace():
        disk.rename(PATH, PATH.with_name("old"))
        open_writer(disk).close()

    open_writer(disk := SimulatedDisk()).close()
    with wal.consumer(PATH, "shipper", fs=disk) as consumer:
        just_before(monkeypatch, Cursor, "read", replace)
        with pytest.raises(wal.WALFailedError):
            consumer.poll(timeout_s=0)


@pytest.mark.posix("fork")
def test_a_forked_child_leaves_the_locks_of_its_parent_alone(path):
    with wal.open(path) as log:
        assert in_child(lambda: log.append(b"value")) == "1"
        assert has_writer(path)
