"""
Write snapshots at index 0, repeated and copied markers, segments with a large head, and a replica that drops a
snapshot without a base. `format10/` in `logs.tar.xz` is the output of 0.9.

    python make.py DIRECTORY
"""

import os
import sys
import warnings
from dataclasses import dataclass, field
from pathlib import Path
from runpy import run_path
from types import SimpleNamespace
from typing import Any
from uuid import UUID, uuid4

import wal

DATA = Path(__file__).absolute().parents[1]
format3, format7 = (SimpleNamespace(**run_path(DATA / release / "make.py")) for release in ("0.2", "0.6"))
Delete, Put, Vote = format3.Delete, format3.Put, format3.Vote
entries, fill, snapshot, url = format3.entries, format3.fill, format3.snapshot, format3.url
in_child, place = format7.in_child, format7.place


@dataclass
class Tally(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    dollars: int = 0


def open_with(marker: type, location: str, state: type = Vote, **options: Any) -> Any:
    registry = wal.RecordRegistry(entry=Put | Delete, state=state, snapshot=marker)
    return wal.open_storage(location, registry=registry, **options)[0]


# A snapshot at index 0 in a directory has three steps: its marker, its file, and its hard state.


def make_first() -> None:
    with open_with(Tally, "first") as opened:
        opened.save_snap(Tally(0, 5), Vote(0, 2))


def make_marker_only() -> None:
    class Killed(wal.Observer):
        def committed(self, commit: Any) -> None:
            os._exit(0)

    open_with(Tally, "marker-only", observer=Killed()).save_snap(Tally(0, 5), Vote(0, 2))
    raise AssertionError("nothing was committed")


def make_no_state() -> None:
    class Killed(wal.Observer):
        def saved_snapshot(self, snapshot: Any) -> None:
            os._exit(0)

    open_with(Tally, "no-state", observer=Killed()).save_snap(Tally(0, 5), Vote(0, 2))
    raise AssertionError("no file was saved")


# Two markers at one index, of which the second counts. In a store, each has its own copy of the data.


@wal.stored_as("Tally")
@dataclass
class Stamped(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    dollars: int = 0
    id: UUID = field(default_factory=uuid4)


def make_twice() -> None:
    if not wal.__version__.startswith(("0.", "1.")):
        return  # a second marker at one index is refused
    warnings.filterwarnings("ignore", ".*default differs on each restart")
    for kind in "local", "remote":
        with open_with(Tally, place("twice", kind)) as opened:
            fill(opened, 1, 10)
            opened.save_snap(Tally(10, 5))
        with open_with(Stamped, place("twice", kind)) as opened:
            opened.save_snap(Stamped(10, 5, UUID(int=7)))
            fill(opened, 11, 20)


# A truncation has copied the marker as an earlier class wrote it, and the segment with the original is deleted.


@wal.stored_as("Tally.2", upgrades={"Tally": lambda old: {"index": old["index"], "cents": old["dollars"] * 100}})
@dataclass
class Cents(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    cents: int = 0


def make_copied() -> None:
    with open_with(Tally, "copied") as opened:
        fill(opened, 1, 10)
        opened.save_snap(Tally(10, 5))
    with open_with(Cents, "copied") as opened:
        fill(opened, 11, 20)
        opened.reset(21, erase=True)
        fill(opened, 21, 30)
    [segment] = Path("copied").glob("*.wal")
    assert b'"dollars"' in segment.read_bytes() and b'"cents"' not in segment.read_bytes()


# Segments that have grown past ``segment_bytes``, because their head alone is larger.


@dataclass
class Members(wal.JSONRecord, wal.HardState):
    committed: int = 0
    names: str = ""


def make_large() -> None:
    with open_with(Tally, "large", Members, segment_bytes=4096) as opened:
        opened.save_state(Members(0, "node " * 2000))
        for entry in entries(1, 200):
            opened.save(None, [entry])
    sizes = [each.stat().st_size for each in sorted(Path("large").glob("*.wal"))]
    assert 3 <= len(sizes) < 10 and sizes[1] > 20_000


# A replica without ``keep_s``. An ordinary point has dropped a snapshot, which the earlier points still need.


def make_replica() -> None:
    opened, _ = wal.open_storage("local-replicated", registry=format3.REGISTRY)
    with opened, wal.Replicator("local-replicated", url("replica"), interval_s=3600) as copier:
        fill(opened, 1, 30)
        for index in 10, 20:
            snapshot(opened, index)
        copier.sync()
        opened.snapshotter.remove_before(20)
        copier.sync()


if __name__ == "__main__":
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    for make in make_first, make_marker_only, make_no_state, make_twice, make_copied, make_large, make_replica:
        in_child(make)
