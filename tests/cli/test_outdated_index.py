"""``wal ls``, ``top`` and ``metrics`` take the last index from the file ``live`` only while that is current."""

import errno
import json
import shutil

import pytest

import wal
from support.commands import run
from support.damage import overwrite
from support.logs import SMALL, segments
from wal._cli.monitoring.monitor import Monitor
from wal._disk.files import OPERATING_SYSTEM, READ_WRITE, File
from wal._segments.directory.high_water import LIVE, LiveFileWriter, read_high_water_mark

pytestmark = pytest.mark.linux("the boot id shows that the file is from this boot")


@pytest.fixture(autouse=True)
def _in_a_hurry(monkeypatch):
    monkeypatch.setattr("wal._cli.commands.ls.MEASURED_S", 0)


def shown(path):
    return json.loads(run("ls", "--json", path)[1])


def save(log, count, size=10):
    for _ in range(count):
        log.save(None, [wal.Entry(wal.NEXT, bytes(size))])


@pytest.fixture(params=["closed", "killed"])
def left(request, memory):
    """A log with five entries, as its writer has left it."""
    with wal.WAL.create(memory / "closed", save_marks=False) as log:
        save(log, 5)
        shutil.copytree(memory / "closed", memory / "killed")
    return memory / request.param


def continue_as_go(path, size):
    """Append entries without updating the file."""
    before = (path / LIVE).read_bytes()
    with wal.WAL.open(path, save_marks=False, segment_bytes=SMALL) as log:
        save(log, 3, size)
    (path / LIVE).write_bytes(before)


@pytest.mark.parametrize("size", [10, SMALL], ids=["same segment", "later segment"])
@pytest.mark.parametrize("is_running", [False, True])
@pytest.mark.slow(everywhere=True)
def test_the_index_is_unknown_after_go_has_written(left, size, is_running):
    monitor = Monitor([left])
    assert [status.last_index for status in monitor.measure(0, 1)] == [5]
    continue_as_go(left, size)
    with File(OPERATING_SYSTEM, segments(left)[-1], READ_WRITE) as newest:
        if is_running:
            OPERATING_SYSTEM.lock(newest.fd)
        assert (shown(left)["last_index"], shown(left)["is_open"]) == (None, is_running)
        assert [status.last_index for status in monitor.measure(0, 1)] == [None]
    wal.WAL.open(left).close()
    assert shown(left)["last_index"] == 8


def test_an_unknown_index_is_explained_and_is_no_problem(left):
    assert "unknown" not in run("ls", left)[1]
    continue_as_go(left, 10)  # a writer that is killed before it publishes a save leaves the same files
    code, said = run("ls", left)
    assert code == 0
    assert "last index unknown: no writer has published it, as after a kill" in said
    assert f"wal dump {left} --last 5" in said
    assert run("dump", left, "--last", "5")[1].splitlines()[-1].split()[0] == "8"


def test_the_unknown_index_of_a_remote_storage_is_explained(memory):
    with wal.open_storage(url := memory.as_uri())[0] as storage:
        save(storage, 2)
    assert "last index unknown" in run("ls", url)[1]
    assert run("dump", url, "--last", "5")[1].splitlines()[-1].split()[0] == "2"


def test_a_torn_write_leaves_the_index(memory):
    with wal.WAL.create(memory / "open") as log:
        save(log, 5)
        shutil.copytree(memory / "open", path := memory / "killed")
    overwrite(segments(path)[-1], read_high_water_mark(path / LIVE).end, b"half a frame")
    assert shown(path)["last_index"] == 5


def test_a_save_in_progress_leaves_the_index(memory, monkeypatch):
    with wal.WAL.create(memory) as log:
        save(log, 5)
        monkeypatch.setattr(LiveFileWriter, "publish", lambda *_: None)
        save(log, 1)
        assert shown(memory)["last_index"] == 5


def test_a_failure_is_shown_although_the_failed_save_is_in_the_segment(memory, monkeypatch):
    def fail(*_):
        raise OSError(errno.EIO, "Input/output error")

    with wal.WAL.create(memory) as log:
        save(log, 5)
        monkeypatch.setattr(type(OPERATING_SYSTEM), "fdatasync", fail)
        with pytest.raises(wal.WALFailedError):
            save(log, 1)
        assert shown(memory)["failed"]
