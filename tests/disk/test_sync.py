"""File systems that lack a kind of sync. A missing facility is tolerated; an I/O error never is."""

import errno
import os
import stat

import pytest

import wal
from wal._disk import native
from wal._disk.files import CREATE, File

pytestmark = pytest.mark.posix("fsync and F_FULLFSYNC")


@pytest.fixture
def fail_fsync(monkeypatch):
    def install(is_affected, code):
        def fsync(fd):
            if is_affected(os.fstat(fd).st_mode):
                raise OSError(code, os.strerror(code))

        monkeypatch.setattr(os, "fsync", fsync)
        monkeypatch.setattr(native, "_without_directory_sync", {})
        return Posix()

    from wal._disk.posix import Posix

    return install


def test_a_missing_directory_sync_is_logged_once(path, fail_fsync, caplog):
    with wal.WAL.create(path, segment_bytes=4096, fs=fail_fsync(stat.S_ISDIR, errno.EINVAL)) as log:
        for index in 1, 2, 3:
            log.save(None, [wal.Entry(index, bytes(5000))])
    assert len(wal.WALReader(path).read_all().entries) == 3
    assert [record.wal_event for record in caplog.records] == ["no_directory_sync"]


@pytest.mark.parametrize(("is_affected", "code"), [(stat.S_ISDIR, errno.EIO), (stat.S_ISREG, errno.EINVAL)])
def test_other_sync_errors_are_raised(path, fail_fsync, is_affected, code):
    with pytest.raises(OSError) as caught:
        wal.WAL.create(path, fs=fail_fsync(is_affected, code))
    assert caught.value.errno == code


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (None, ["F_FULLFSYNC"]),
        *((name, ["F_FULLFSYNC", "fsync"]) for name in ("ENOTSUP", "EINVAL", "ENOTTY")),
        *((name, ["F_FULLFSYNC", name]) for name in ("EIO", "ENOSPC", "EDQUOT")),
    ],
)
def test_macos_uses_fsync_only_where_full_sync_is_unsupported(path, monkeypatch, error, expected):
    from wal._disk import macos

    def fcntl(fd, command):
        calls.append({macos.F_FULLFSYNC: "F_FULLFSYNC"}[command])
        if error:
            raise OSError(getattr(errno, error), error)

    calls = []
    monkeypatch.setattr(macos.fcntl, "fcntl", fcntl)
    monkeypatch.setattr(os, "fsync", lambda fd: calls.append("fsync"))
    with File(macos.MacOS(), path, CREATE) as file:
        try:
            file.sync()
        except OSError as raised:
            calls.append(raised.strerror)
    assert calls == expected
