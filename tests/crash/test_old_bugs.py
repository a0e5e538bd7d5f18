"""Bugs that etcd's log or the Go module had, where no other test looks for them."""

from __future__ import annotations

import errno
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest

import wal
from crash.plan import SMALL
from support.formats import BOTH_FORMATS
from support.frames import ENTRY, frames
from support.logs import Disk
from support.processes import Child
from wal import CommitState, Entry

pytestmark = BOTH_FORMATS


@pytest.mark.parametrize("call", ["lock", "lock_directory"])
def test_a_lock_that_cannot_be_taken_opens_nothing(path: Path, call: str) -> None:
    """Only a lock that another writer holds is a ``WALLockedError``. The rest are errors of the system."""
    wal.WAL.create(path, **SMALL).close()
    for error in (errno.ENOLCK, errno.EBADF):
        fs = Disk()
        fs.fail(call, error=error)
        with pytest.raises(OSError, match=os.strerror(error)) as caught:
            wal.read_wal(path, fs=fs)
        assert not isinstance(caught.value, wal.WALError)
        assert not fs.open_descriptors


@pytest.mark.posix("fork")
def test_a_program_that_a_killed_writer_started_does_not_hold_the_lock(path: Path) -> None:
    """The descriptors of a log are closed when another program is executed."""
    end, runs_on = os.pipe()
    started, says_so = os.pipe()

    def write() -> None:
        log = wal.WAL.create(path, **SMALL)
        log.save_entry([Entry(1)])
        program = "import sys; print(flush=True); sys.stdin.read()"
        with subprocess.Popen([sys.executable, "-c", program], stdin=end, stdout=says_so, close_fds=False):
            signal.pause()

    with Child(write):
        os.read(started, 1)
    with wal.read_wal(path).wal as log:
        assert log.last_index == 1
    for fd in (end, runs_on, started, says_so):
        os.close(fd)


def test_each_log_has_its_own_segment_size(tmp_path: Path) -> None:
    """In Go it is a variable of the package."""
    with (
        wal.WAL.create(tmp_path / "small", segment_bytes=4096) as small,
        wal.WAL.create(tmp_path / "large", segment_bytes=16_384) as large,
    ):
        for index in range(1, 8):
            small.save_entry([Entry(index, bytes(4096))])
            large.save_entry([Entry(index, bytes(4096))])

    assert [len(list((tmp_path / name).glob("*.wal"))) for name in ("small", "large")] == [7, 2]


def test_a_log_starts_no_threads(path: Path) -> None:
    """So there is none whose failure could go unnoticed, and a program with a log can fork."""
    before = threading.active_count()
    with wal.WAL.create(path, **SMALL) as log:
        for index in range(1, 6):
            log.save_entry([Entry(index, bytes(4096))])
        assert threading.active_count() == before


def test_a_rejected_save_does_not_change_the_checksum(path: Path) -> None:
    """The next save continues the chain where the last one on disk ended."""
    with wal.WAL.create(path, **SMALL) as log:
        with pytest.raises(wal.IndexOrderError):
            log.save_entry([Entry(1, b"never"), Entry(7, b"never")])
        log.save_entry([Entry(1, b"first")])

    assert wal.WALReader(path).read_all().entries == [Entry(1, b"first")]


def test_padding_is_zeros(path: Path) -> None:
    """It is not what happened to be in memory."""
    with wal.WAL.create(path, **SMALL) as log:
        for index in range(1, 34):
            log.save_entry([Entry(index, b"\xff" * index)])

    (segment,) = path.glob("*.wal")
    data = segment.read_bytes()
    for frame in frames(segment):
        if frame.type == ENTRY:
            assert data[frame.offset : frame.end].rstrip(b"\0").endswith(frame.data)
            assert frame.end % 8 == 0


def test_a_snapshot_is_found_by_its_index(path: Path) -> None:
    """Its other fields need not be known."""
    registry = wal.etcd.registry()
    with wal.WAL.create(path, registry=registry) as log:
        log.save(wal.etcd.HardState(term=7, commit=2), [wal.etcd.Entry(index=index, term=7) for index in (1, 2, 3)])
        log.save_snap(wal.etcd.Snapshot(index=2, term=7))

    for term in (0, 1, 7):
        opened = wal.read_wal(path, wal.etcd.Snapshot(index=2, term=term), registry=registry)
        opened.wal.close()
        assert opened.entries == [wal.etcd.Entry(index=3, term=7)]


def test_any_state_is_accepted(path: Path) -> None:
    """It may commit more than the log has, and less than the state before."""
    with wal.WAL.create(path) as log:
        log.save(CommitState(100), [Entry(1)])
        log.save_state(CommitState(1))

    assert wal.WALReader(path).read_all().state == CommitState(1)
