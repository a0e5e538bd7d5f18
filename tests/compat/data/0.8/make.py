"""
Write the floors of a log in a store, the fences that a consumer's positions name, and the base that a replica gets when
a snapshot is deleted. `format9/` in `logs.tar.xz` is the output of 0.8.

    python make.py DIRECTORY
"""

import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from runpy import run_path
from types import SimpleNamespace
from typing import Any

import wal

DATA = Path(__file__).absolute().parents[1]
format3, format7 = (SimpleNamespace(**run_path(DATA / release / "make.py")) for release in ("0.2", "0.6"))
REGISTRY, fill, snapshot, url = format3.REGISTRY, format3.fill, format3.snapshot, format3.url
in_child = format7.in_child


def values(first: int, last: int) -> list[tuple[int, bytes]]:
    return [(index, b"%d" % index) for index in range(first, last + 1)]


def append(log: wal.Log, first: int, last: int) -> None:
    for index, value in values(first, last):
        assert log.append(value) == index


def numbers(name: str, series: str) -> list[int]:
    return list(wal.stores.DirectoryStore(name).series(series).numbers())


class Wrapped:
    """A store, or one of its series, whose methods a subclass can change."""

    def __init__(self, inner: Any, name: str = "") -> None:
        self.inner, self.series_name = inner, name

    def __getattr__(self, name: str) -> Any:
        return getattr(self.inner, name)

    def series(self, name: str) -> "Wrapped":
        return type(self)(self.inner.series(name), name)


# Floors. An owner creates one before it deletes objects, and keeps the last ten.


def make_floors() -> None:
    with wal.open(url("floors")) as log:
        for first in range(1, 37, 3):
            append(log, first, first + 2)
            log.trim(first + 1)
    assert len(numbers("floors", "floor")) == 10


class Killed(Wrapped):
    def delete(self, doomed: list[int]) -> None:
        if self.series_name == "log":
            self.inner.delete(doomed[:3])
            os._exit(0)
        self.inner.delete(doomed)


def make_unfinished() -> None:
    """The owner has created a floor, and is killed while it deletes the objects below it."""
    with wal.open(Killed(wal.stores.DirectoryStore("unfinished"))) as log:
        append(log, 1, 20)
        log.trim(18)
    raise AssertionError("nothing was deleted")


def make_leftover() -> None:
    """The log was restored from an early backup, and its later floors have stayed."""
    with wal.open(url("leftover")) as log:
        append(log, 1, 3)
    shutil.copytree("floors/floor", "leftover/floor")


def make_released() -> None:
    with wal.open_storage(url("storage"), registry=REGISTRY)[0] as opened:
        for first in range(1, 61, 10):
            fill(opened, first, first + 9)
            if first > 1:
                snapshot(opened, first - 1)
    assert numbers("storage", "floor")


# Consumers. Opening or removing one creates a fence. Each position names the last ten, which are never deleted.


def consume(name: str, consumer: str, first: int, last: int) -> None:
    with wal.consumer(url(name), consumer) as opened:
        for value in values(first, last):
            assert opened.poll(max_values=1) == [value]
            opened.commit(value[0])


def make_consumers() -> None:
    with wal.open(url("consumers")) as log:
        log.extend(value for _, value in values(1, 500))
    for index in range(1, 13):
        consume("consumers", "restarted", index, index)
    consume("consumers", "busy", 1, 200)
    for consumer in "removed", "returned":
        consume("consumers", consumer, 1, 5)
        wal.remove_consumer(url("consumers"), consumer)
    consume("consumers", "returned", 1, 2)
    assert numbers("consumers", "consumers/busy")[:2] == [1, 100]


def make_copied() -> None:
    with wal.open("original") as log, wal.consumer("original", "shipper") as shipper:
        append(log, 1, 10)
        shipper.poll(max_values=4)
        shipper.commit(4)
    subprocess.run([sys.executable, "-m", "wal", "copy", "original", url("copied")], check=True, capture_output=True)
    shutil.rmtree("original")


# The replica of an idle log. Deleting a snapshot has given it a base, and the earlier points have expired.


def make_replica() -> None:
    opened, _ = wal.open_storage("local-replicated", registry=REGISTRY)
    with opened, wal.Replicator("local-replicated", url("replica"), interval_s=3600, keep_s=0.5) as copier:
        fill(opened, 1, 30)
        for index in 10, 20:
            snapshot(opened, index)
        copier.sync()
        opened.snapshotter.remove_before(20)
        copier.sync()
        time.sleep(1)
        copier.sync()
    assert numbers("replica", "floor")
    assert not any(b"state 10" in each.read_bytes() for each in Path("replica").rglob("*") if each.is_file())


if __name__ == "__main__":
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    for make in make_floors, make_unfinished, make_leftover, make_released, make_consumers, make_copied, make_replica:
        in_child(make)
