"""The target of a restore, copy or salvage is complete or unusable, also if it is a mount point."""

import errno
import itertools
import shutil
from contextlib import suppress

import pytest

import wal
from support.commands import run
from support.faults import FaultyFileSystem
from support.logs import SMALL, files_in
from support.replicas import open_log, values
from support.volumes import Memory, why_not
from wal._backup import staging
from wal._backup.staging import new_directory
from wal._disk.files import OPERATING_SYSTEM


@pytest.fixture
def log(memory):
    with open_log(memory / "log") as log, wal.Replicator(log.path, (memory / "replica").as_uri()):
        for _ in range(3):
            log.append(bytes(SMALL))
    return log.path


@pytest.mark.linux("mounts")
@pytest.mark.parametrize("command", ["restore", "copy", "salvage"])
def test_the_target_may_be_a_mount_point(log, tmp_path, command):
    if reason := why_not():
        pytest.skip(reason)
    with Memory(tmp_path / "volume") as volume:
        (volume.path / "lost+found").mkdir()
        assert run(command, log.with_name("replica").as_uri() if command == "restore" else log, volume.path)[0] == 0
        assert values(volume.path) == values(log)


def test_an_interrupted_restore_cannot_be_opened_and_can_be_repeated(log, memory, monkeypatch):
    url, target, crashes = log.with_name("replica").as_uri(), memory / "target", []
    rename = OPERATING_SYSTEM.rename

    def record_state(old, new):
        crashes.append(shutil.copytree(target, memory / f"crash{len(crashes)}"))
        rename(old, new)

    target.mkdir()
    with monkeypatch.context() as patch:
        patch.setitem(vars(OPERATING_SYSTEM), "rename", record_state)
        wal.restore(url, target)
    assert len(crashes) > 3
    for crashed in crashes:
        for open_it in wal.open, values, lambda path: wal.WALReader(path).read_all():
            with pytest.raises(wal.CorruptionError):
                open_it(crashed)
        assert "has not finished" in run("verify", crashed)[1]
        assert run("restore", url, crashed, "--if-not-exists")[0] == 0
        assert values(crashed) == values(log)
        assert not (crashed / "is-a-copy").exists()  # the interrupted restore was no failover, but this one is


def test_a_failure_leaves_the_target_as_it_was(memory):
    (memory / "empty").mkdir()
    for target in memory / "empty", memory / "new" / "log":
        with pytest.raises(wal.WALNotFoundError):
            wal.restore(wal.stores.MemoryStore(), target)
    assert (files_in(memory), files_in(memory / "empty")) == ([memory / "empty"], [])


def test_two_writers_cannot_share_a_target(memory):
    with new_directory(memory) as directory:
        (directory / "1.snap").touch()
        with pytest.raises(wal.WALLockedError), new_directory(memory):
            pass
    assert files_in(memory) == [memory / "1.snap"]


@pytest.mark.posix("deleting an open file")
@pytest.mark.parametrize("is_resumed", [False, True])
def test_of_two_writers_one_gets_the_target_whenever_the_second_comes(memory, monkeypatch, is_resumed):
    class Disk(FaultyFileSystem):
        def _run(self, name, *arguments):
            if len(self.trace) == step and not started:
                started.append(name)
                fill("2.snap")
            return super()._run(name, *arguments)

    def fill(name):
        with suppress(wal.WALLockedError, wal.WALExistsError):
            with new_directory(target) as directory:
                (directory / name).touch()
            succeeded.append(target / name)

    for step in itertools.count():
        (target := memory / str(step)).mkdir()
        if is_resumed:
            (target / staging._GUARD).touch()
        started, succeeded = [], []
        monkeypatch.setattr(staging, "_FS", Disk())
        fill("1.snap")
        assert len(succeeded) == 1 and files_in(target) == succeeded, started
        if not started:
            break


@pytest.mark.posix("file modes")
def test_a_copy_in_a_shared_directory_is_shared(log, memory):
    memory.chmod(0o2770)
    assert run("copy", log, memory / "new")[0] == 0
    assert {path.stat().st_mode & 0o060 for path in [memory / "new", *files_in(memory / "new")]} == {0o060}


@pytest.mark.parametrize("exists", [False, True])
def test_a_blocked_rename_keeps_the_finished_restore(log, memory, monkeypatch, exists):
    def blocked(old, new):
        raise PermissionError(errno.EACCES, "Access is denied", str(old))

    if exists:
        (memory / "target").mkdir()
    with monkeypatch.context() as patch, pytest.raises(PermissionError, match="The log is complete") as raised:
        patch.setitem(vars(OPERATING_SYSTEM), "rename", blocked)
        wal.restore(log.with_name("replica").as_uri(), memory / "target")
    (kept,) = [memory / "target" / ".staging"] if exists else memory.glob("target.*.tmp")
    assert str(kept) in raised.value.strerror
    assert values(kept) == values(log)
