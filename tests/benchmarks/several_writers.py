"""
Four processes sell from one stock: through the owner in ``examples/web/shop_owner.py``, and in a sqlite3 database.

Run ``python -m benchmarks.several_writers`` in ``tests/``. It needs Linux, a C compiler and two minutes.
The same four processes use both subjects, in alternating windows, and their threads never pause within a window.

sqlite3 has the lighter job, since it stores no idempotency keys. It runs in WAL mode with full syncs, and the threads
of a process share a connection and a lock. A run ends before any answer expires, so a service that kept up this rate
would have a larger state, and longer pauses for its snapshots.
"""

import argparse
import json
import os
import sqlite3
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from itertools import product
from pathlib import Path
from statistics import median
from time import monotonic
from typing import NamedTuple

from benchmarks import pages, report, syncs

ROOT = Path(__file__).parents[2]
PROCESSES, STOCK = 4, 1_000_000
WARM_UP_S = 0.5
SUBJECTS = "example", "sqlite3"


class Window(NamedTuple):
    sales_per_s: float
    longest_wait_s: float


# ------------------------------------------------------------------------------------------ in the child processes


def own(sync_ms):
    import shop_owner

    syncs.restart(sync_ms)
    shop_owner.main()


def sell_in_sqlite(database, lock, item):
    with lock, database:
        database.execute("BEGIN IMMEDIATE")
        if not database.execute("UPDATE counts SET count = count - 1 WHERE item = ? AND count > 0", [item]).rowcount:
            raise ValueError("sold out")
        return database.execute("INSERT INTO orders (item) VALUES (?)", [item]).lastrowid


def repeat(sell, end):
    """Return the number of sales that were complete at the end, and the longest wait, also for the last one."""
    sales, longest_s = 0, 0
    while (start := monotonic()) < end:
        sell("lamp")
        now = monotonic()
        sales += now <= end
        longest_s = max(longest_s, now - start)
    return sales, longest_s


def write(sync_ms, threads):
    """Run one window for each line of the input, and print each thread's result."""
    import shop_owner

    syncs.restart(sync_ms)
    shop_owner.client.call(shop_owner.restock, "lamp", STOCK, key="the first stock")
    connect = partial(sqlite3.connect, timeout=60, isolation_level=None, check_same_thread=False)
    with closing(connect("shop.db")) as database, ThreadPoolExecutor(threads) as pool:
        database.execute("PRAGMA synchronous=FULL")
        subjects = {
            "example": partial(shop_owner.client.call, shop_owner.sell),
            "sqlite3": partial(sell_in_sqlite, database, threading.Lock()),
        }
        print(json.dumps("ready"), flush=True)
        for subject, end in map(json.loads, sys.stdin):
            print(json.dumps(list(pool.map(repeat, [subjects[subject]] * threads, [end] * threads))), flush=True)


# -------------------------------------------------------------------------------------------- in the main process


def create_database(path):
    with closing(sqlite3.connect(path)) as database:
        database.executescript(
            "PRAGMA journal_mode=WAL;"
            "CREATE TABLE orders (number INTEGER PRIMARY KEY, item);"
            "CREATE TABLE counts (item PRIMARY KEY, count) WITHOUT ROWID;"
            f"INSERT INTO counts VALUES ('lamp', {STOCK})"
        )


def start(stack, directory, library, call):
    paths = os.pathsep.join(str(ROOT / name) for name in ["src", "tests", "examples/web"])
    environment = {**os.environ, "PYTHONPATH": paths, "LD_PRELOAD": str(library), "SHOP": "shop"}
    command = [sys.executable, "-c", f"from benchmarks.several_writers import own, write; {call}"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    process = stack.enter_context(subprocess.Popen(command, cwd=directory, env=environment, text=True, **pipes))
    stack.callback(process.kill)
    return process


def read(process):
    return json.loads(process.stdout.readline() or sys.exit("a writer has failed"))


def run_window(processes, subject, seconds):
    end = monotonic() + seconds
    for process in processes:
        print(json.dumps([subject, end]), file=process.stdin, flush=True)
    sales, waits = zip(*(result for process in processes for result in read(process)), strict=True)
    return Window(sum(sales) / seconds, max(waits))


def measure(directory, library, writers, sync_ms, rounds, window_s):
    """Return the windows of the example, and those of sqlite3."""
    create_database(Path(directory, "shop.db"))
    with ExitStack() as stack:
        start(stack, directory, library, f"own({sync_ms})")
        call = f"write({sync_ms}, {writers // PROCESSES})"
        processes = [start(stack, directory, library, call) for _ in range(PROCESSES)]
        for process in processes:
            read(process)
        for subject in SUBJECTS:
            run_window(processes, subject, WARM_UP_S)
        windows = [run_window(processes, subject, window_s) for _ in range(rounds) for subject in SUBJECTS]
    return windows[::2], windows[1::2]


def speed(ours: list[Window], theirs: list[Window]) -> float:
    return median(one.sales_per_s / other.sales_per_s for one, other in zip(ours, theirs, strict=True))


def longest_wait_s(windows: list[Window]) -> float:
    return max(window.longest_wait_s for window in windows)


def cells(ours, theirs):
    """Return the median rates, the median of the rounds' ratios, and the longest waits."""
    rates = [median(window.sales_per_s for window in windows) for windows in (ours, theirs)]
    figures = [*rates, speed(ours, theirs), longest_wait_s(ours), longest_wait_s(theirs)]
    return [report.cell(figure) for figure in figures]


def write_page(found: dict[tuple[int, int], tuple[list[Window], list[Window]]]) -> None:
    """Update the manual. ``found`` has the result of ``measure`` for each number of writers and length of a sync."""
    (ours, theirs), (ours_slow, theirs_slow) = found[32, 0], found[32, 1]
    figures = {
        "writers_4": speed(*found[4, 0]),
        "writers_4_slow": speed(*found[4, 1]),
        "writers_32": speed(ours, theirs),
        "writers_32_slow": speed(ours_slow, theirs_slow),
        "writers_wait": longest_wait_s(ours + ours_slow),
        "writers_sqlite_wait": longest_wait_s(theirs + theirs_slow),
    }
    report.fill(pages.PAGE, **{name: report.rounded(figure) for name, figure in figures.items()})


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--directory", default=".", help="a directory on the disk to measure")
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--window", type=float, default=3, help="in seconds; no wait can be much longer")
    parser.add_argument("--write", action="store_true", help="update docs/performance.md")
    options, lines, found = parser.parse_args(), [], {}
    with tempfile.TemporaryDirectory(dir=options.directory) as root:
        library = syncs.build(root)
        for writers, sync_ms in product([4, 32], [0, 1]):
            windows = measure(tempfile.mkdtemp(dir=root), library, writers, sync_ms, options.rounds, options.window)
            found[writers, sync_ms] = windows
            lines.append([str(writers), f"{sync_ms} ms" if sync_ms else "disk", *cells(*windows)])
    head = ["writers", "sync", "example, sales/s", "sqlite3", "ratio", "example, longest wait in s", "sqlite3"]
    print(report.markdown(head, lines))
    if options.write:
        write_page(found)


if __name__ == "__main__":
    main()
