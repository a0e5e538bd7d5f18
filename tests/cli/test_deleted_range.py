"""``wal dump`` says why it has nothing to show for a range that precedes the log."""

import json

import pytest

import wal
from support.commands import run
from support.logs import SMALL
from wal.__main__ import main


def trimmed(location, before=8):
    with wal.open(location) if "://" in str(location) else wal.Log(location, None, segment_bytes=SMALL) as log:
        for _ in range(10):
            log.append(bytes(SMALL))
        log.trim(before)
        return log.first_index


def emptied(location):
    return trimmed(location, 11)


def released(location, more=0):
    with wal.open_storage(location, retention=wal.Retention(snapshots=1))[0] as storage:
        for index in range(1, 9):
            storage.save(None, [wal.Entry(index, b"row")])
            storage.save_snap(snapshot := wal.SnapshotData(index))
            storage.release(snapshot)
        storage.save(None, [wal.Entry(wal.NEXT, b"row") for _ in range(more)])
    rows = map(json.loads, run("dump", location, "--json")[1].splitlines())
    return next((row["index"] for row in rows if row["type"].lower() == "entry"), 9)


def continued(location):
    return released(location, 3)


def was_reset(location):
    with wal.open_storage(location)[0] as storage:
        storage.reset(50)
        storage.save(None, [wal.Entry(50)])
    return 50


@pytest.fixture(params=["directory", "store"])
def location(request, memory):
    return memory / "log" if request.param == "directory" else memory.as_uri()


@pytest.mark.one_quick_case
@pytest.mark.parametrize("build", [trimmed, emptied, released, continued, was_reset])
def test_only_a_range_before_the_first_index_gets_the_note(location, build, capsys):
    first = build(location)
    assert main(["dump", str(location), "--from", "2", "--to", str(first - 1), "--json"]) == 0
    said = capsys.readouterr()
    assert "this range was deleted" in said.err and f"continues at index {first}." in said.err
    assert "deleted" not in said.out
    for options in [], ["--from", 1], ["--to", first], ["--from", 90, "--to", 99], ["--from", 3, "--to", 2]:
        assert "deleted" not in run("dump", location, *options)[1]


def test_a_new_log_has_deleted_nothing(location):
    wal.open(location).close()
    assert run("dump", location, "--to", 0) == run("dump", location, "--to", 5) == (0, "")
