"""
Measure logs in stores: ``make bench-stores``.

All servers run on this machine, and none has anything else to do. So the figures show what the stores and this library
need. The network between you and your store comes on top.
"""

from __future__ import annotations

import argparse
import logging
import os
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count, repeat
from pathlib import Path
from statistics import median
from time import perf_counter, sleep
from typing import Any, NamedTuple

import wal
from wal.stores import DirectoryStore

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests"))

from benchmarks.report import rounded, write_table  # noqa: E402
from benchmarks.timing import VALUE, median_us, rate_of_threads, seconds  # noqa: E402
from support.servers import S3, Etcd, Postgres  # noqa: E402

SAVE_BYTES = 4_000_000


OpenStore = Callable[[], Any]
"""Returns the store of one log."""


class Place(NamedTuple):
    """A server: its name in the table, and a function that returns the store of a named log."""

    name: str
    open_store: Callable[[str], Any]


@contextmanager
def places(directory: Path) -> Iterator[list[Place]]:
    """Start all servers."""
    s3, etcd = S3(directory / "s3", volume_bytes=2_000_000_000), Etcd(directory / "etcd", 3)
    postgres = Postgres(directory / "postgres")
    try:
        yield [
            Place("S3", s3.store),
            Place("etcd", etcd.store),
            Place("PostgreSQL", postgres.store),
            Place("`file://`", lambda name: DirectoryStore(directory / "shared" / name)),
        ]
    finally:
        for server in s3, etcd, postgres:
            server.kill()


def append(open_store: OpenStore) -> float:
    """Return the median time of an append, in ms."""
    with wal.open(open_store()) as log:
        return median_us(repeat(partial(log.append, VALUE), 300)) / 1e3


def append_in_threads(open_store: OpenStore) -> float:
    """Return how many appends 64 threads complete in a second."""
    with wal.open(open_store()) as log:
        return rate_of_threads(partial(log.append, VALUE), 64, 12_800)


def take_over(open_store: OpenStore) -> float:
    """Return how long it takes to open a log whose owner appends with 16 threads, in seconds."""

    def keep_appending(log: wal.Log[bytes]) -> None:
        try:
            while True:
                log.append(VALUE)
        except wal.WALError:
            pass

    times = []
    with ThreadPoolExecutor(64) as pool:
        log = wal.open(open_store())
        for _ in range(5):
            owner = log
            for _ in range(16):
                pool.submit(keep_appending, owner)
            sleep(1)
            start = perf_counter()
            log = wal.open(open_store())
            times.append(perf_counter() - start)
            with suppress(wal.FencedError):
                owner.close()
        log.close()
    return max(times)


def open_storage(open_store: OpenStore, saves: int = 2000) -> float:
    """Return how long it takes to open a storage without a snapshot, in seconds."""
    with wal.open_storage(open_store())[0] as storage:
        for index in range(1, saves + 1):
            storage.save(None, [wal.Entry(index, VALUE)])
    return seconds(lambda: wal.open_storage(open_store())[0].close())


def open_large(open_store: OpenStore, gigabytes: float) -> float:
    """Return how long it takes to open a storage of many gigabytes at its newest snapshot, in seconds."""
    saves = int(gigabytes * 1e9 / SAVE_BYTES)
    indexes, lock = count(1), threading.Lock()
    with wal.open_storage(open_store(), retention=None)[0] as storage, ThreadPoolExecutor(4) as pool:

        def save(_: int) -> None:
            data = os.urandom(SAVE_BYTES)
            with lock:
                pending = storage.submit(None, [wal.Entry(next(indexes), data)])
            pending.wait()

        for _ in pool.map(save, range(saves)):
            pass
        storage.save_state(wal.CommitState(saves))
        storage.save_snap(wal.SnapshotData(saves - 10, VALUE))
    return seconds(lambda: wal.open_storage(open_store(), retention=None)[0].close())


def main() -> None:
    """Run what the command line says."""
    parser = argparse.ArgumentParser(description="Measure logs in S3 (SeaweedFS), etcd, PostgreSQL, and a directory.")
    parser.add_argument("--rounds", type=int, default=3, help="default: 3")
    parser.add_argument("--gigabytes", type=float, metavar="N", help="only open a storage of this size in S3")
    parser.add_argument("--directory", type=Path, default=ROOT, help="where the servers write; must be on a real disk")
    parser.add_argument("--write", action="store_true", help="write the table to docs/performance.md")
    options = parser.parse_args()
    logging.disable()  # the owners that are replaced say so
    with tempfile.TemporaryDirectory(prefix=".bench-", dir=options.directory) as path:
        os.chmod(path, 0o755)  # PostgreSQL runs as another user
        with places(Path(path)) as found:
            if options.gigabytes:
                print(f"{open_large(partial(found[0].open_store, 'large'), options.gigabytes):.2f} s")
                return
            lines = []
            for place in found:
                one, many, taken, opened = (
                    [measure(partial(place.open_store, f"{measure.__name__}-{run}")) for run in range(options.rounds)]
                    for measure in (append, append_in_threads, take_over, open_storage)
                )
                cells = (
                    f"{median(one):.1f} ms",
                    f"{rounded(median(many))}/s",
                    f"{max(taken):.1f} s",
                    f"{median(opened):.1f} s",
                )
                lines.append(f"| {' | '.join([place.name, *cells])} |")
                print(lines[-1], file=sys.stderr)
    head = "| store | one `append` | 64 threads | take over a busy log | open a storage with 2,000 saves |"
    table = "\n".join([head, "|---|---:|---:|---:|---:|", *lines])
    print(table)
    if options.write:
        write_table(ROOT / "docs" / "performance.md", "stores", table)


if __name__ == "__main__":
    main()
