"""
After a power cut, the target of a restore, copy or salvage has every byte, or is empty, or has its guard.

The crashes are compared with the finished target in memory. That is quick enough to try every way of writing one.
"""

from __future__ import annotations

import re

import pytest

import wal
from crash.shadow import plain_crashes, shadowed
from crash.workloads import entries, state, value
from support.commands import run
from support.logs import SMALL, segments
from support.replicas import open_log
from wal._backup.staging import _GUARD
from wal.testing import SimulatedDisk

pytestmark = pytest.mark.posix("opening a directory, and deleting an open file")

HINT = re.compile(r"live|tail|copied-\w+")
"""The files whose content is never synced. A log opens whatever they hold."""


def value_log(path):
    with open_log(path) as log, wal.consumer(path, "reader"):
        log.extend([value(1), value(2)])
        log.extend([value(3), value(4)])
    return path


def storage(path, **options):
    with wal.open_storage(path, segment_bytes=SMALL, **options)[0] as opened:
        opened.save(wal.CommitState(2), entries(1, 2))
        opened.save_snap(state(2))
        opened.save(wal.CommitState(4), entries(3, 4))
    return path


def unmarked(path):
    """A log without save marks has no footer, whose sync would make up for a missing one."""
    return storage(path, save_marks=False)


def headless(path):
    with wal.WAL.create(path, segment_bytes=SMALL) as log:
        for first in 1, 3, 5:
            log.save(None, entries(first, first + 1))
    segments(path)[0].unlink()
    return path


def stored_machine(path):
    with wal.StateMachine(path.as_uri(), lambda count, _: count + 1, 0) as machine:
        machine.update(b"event")
        machine.snapshot()
    return path.as_uri()


def check_every_crash(top, disk, target, arguments, succeeds=True):
    def in_target(files):
        inside = {name.removeprefix(f"{target}/"): files[name] for name in files if name.startswith(f"{target}/")}
        return {name: b"" if HINT.fullmatch(name) else data for name, data in inside.items()}

    moments = []
    with shadowed(top, disk, lambda: moments.append([in_target(crash.files) for crash in plain_crashes(disk)])):
        code, output = run(*arguments[:2], top / target, *arguments[2:])
    assert (code == 0) == succeeds, output
    finished = in_target(disk.files())
    assert bool(finished) == succeeds
    for crashes in moments:
        for files in crashes:
            assert _GUARD in files or files in ({}, finished), f"only {[*files]} survived, or some of their bytes"
    if succeeds:
        assert all(files == finished for files in moments[-1]), "it has returned before everything was durable"


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    "command, source",
    [
        ("restore", value_log),
        ("restore --to-index 3 --split-save", storage),
        ("restore --to-index 2", unmarked),
        ("restore --to-index 3", unmarked),
        ("copy", value_log),
        ("copy", unmarked),
        ("copy", stored_machine),
        ("salvage", value_log),
        ("salvage", unmarked),
        ("salvage", headless),
        ("salvage --as-values", storage),
    ],
)
def test_a_new_directory_appears_whole(tmp_path, command, source):
    (name, *options), location = command.split(), source(tmp_path / "source")
    if name == "restore":
        wal.Replicator(location, location := (tmp_path / "replica").as_uri()).close()
    check_every_crash(tmp_path / "disk", SimulatedDisk(), "new/parent/log", [name, location, *options])


@pytest.mark.parametrize("is_resumed", [False, True])
@pytest.mark.parametrize("succeeds", [True, False])
def test_an_existing_directory_is_guarded_until_it_is_whole(tmp_path, is_resumed, succeeds):
    replica = (tmp_path / "replica").as_uri()
    if succeeds:
        wal.Replicator(value_log(tmp_path / "source"), replica).close()
    if is_resumed:
        disk = SimulatedDisk({"log": None, f"log/{_GUARD}": b"", "log/1.wal": b"old", "log/.staging": None})
    else:
        disk = SimulatedDisk()
        disk.mkdir(disk.top / "log")  # its name is not durable yet
    check_every_crash(tmp_path / "disk", disk, "log", ["restore", replica], succeeds)
