"""
Write high-water marks that say how far a segment was synced, clock readings that include sleep, and the restore points
that follow erasing. `format8/` in `logs.tar.xz` is the output of 0.7.

    python make.py DIRECTORY
"""

import os
import sys
import time
from contextlib import suppress
from pathlib import Path
from runpy import run_path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import wal

format7 = SimpleNamespace(**run_path(Path(__file__).absolute().parents[1] / "0.6/make.py"))
PLACES, fill, in_child, place = format7.PLACES, format7.fill, format7.in_child, format7.place
storage, url = format7.storage, format7.url

# The high-water mark: a WAL has it in `live`, and a value log in `tail`. Saves 1 to 20 are synced, and 21 to 30 only
# if the log is closed.

KINDS = "entries", "values"


def data(number: int) -> bytes:
    return b"<save %d>" % number


def open_log(path: str, kind: str) -> Any:
    return wal.open(path, sync=False) if kind == "values" else wal.read_wal(path, create=True, sync=False)[0]


def save(log: Any, number: int) -> None:
    if isinstance(log, wal.WAL):
        log.save(None, [wal.Entry(number, data(number))])
    else:
        assert log.append(data(number)) == number


def written(path: str, kind: str) -> Any:
    log = open_log(path, kind)
    for number in range(1, 31):
        save(log, number)
        if number == 20 and kind == "entries":
            log.sync()
        elif number == 20:  # a value log syncs when it is closed
            log.close()
            log = open_log(path, kind)
    return log


def cut(path: str, number: int) -> str:
    """End the segment inside a save."""
    [segment] = Path(path).glob("*.wal")
    os.truncate(segment, segment.read_bytes().index(data(number)))
    return path


def make_closed(kind: str) -> None:
    written(f"closed-{kind}", kind).close()


def make_killed(kind: str) -> None:
    _log = written(f"killed-{kind}", kind)
    os._exit(0)


def make_cut(kind: str) -> None:
    """The writer has found its segment cut, and has stopped."""
    log = written(f"cut-{kind}", kind)
    cut(f"cut-{kind}", 11)
    with suppress(wal.WALError):
        save(log, 31)
    os._exit(0)


# Retention, on a device that has booted with a date 50 years ago. That jump must not count towards the age of a value.

YEAR_S = 365 * 86_400
KEEP = wal.Keep(seconds=40 * YEAR_S)


def make_jump(kind: str) -> None:
    now, now_ns = time.time, time.time_ns
    with (
        mock.patch("time.time", lambda: now() - 50 * YEAR_S),
        mock.patch("time.time_ns", lambda: now_ns() - 50 * YEAR_S * 10**9),
        wal.open(place("jump", kind), keep=KEEP) as log,
    ):
        log.append(b"before")
    with wal.open(place("jump", kind), keep=KEEP) as log:
        log.append(b"after")


# A replica of an erased log. It has a base without a new save, and then a point that only lets older ones expire.


def make_replica() -> None:
    opened, _ = storage("replicated", "local")
    with opened, wal.Replicator("local-replicated", url("replica"), interval_s=3600, keep_s=0.5) as copier:
        fill(opened, 1, 20)
        copier.sync()
        with suppress(wal.WALLockedError):  # the replicator has yet to finish the segment
            opened.reset(51, erase=True)
        copier.sync()
        opened.reset(51, erase=True)
        copier.sync()
        time.sleep(1)
        copier.sync()
    assert not any(b'"prices"' in each.read_bytes() for each in Path("replica").rglob("*") if each.is_file())


SAMPLES = [
    *((name, kind) for name in ("closed", "killed", "cut") for kind in KINDS),
    *(("jump", kind) for kind in PLACES),
    ("replica",),
]


if __name__ == "__main__":
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    for name, *kind in SAMPLES:
        in_child(lambda: globals()[f"make_{name}"](*kind))  # noqa: B023
