"""
The time of one durable save beside a CPU-bound thread, at Python's default switch interval and at a shorter one.

Run ``python -m benchmarks.gil`` in ``tests/``. Both subjects are warmed up, and then take turns at both intervals. A
figure is the median of the rounds' means.
"""

import argparse
import sys
import tempfile
import threading
from collections import defaultdict
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from statistics import mean, median

import wal
from benchmarks import report
from benchmarks.peers import Sqlite
from benchmarks.records import Put, encoder, put
from benchmarks.timing import SAVES, seconds

INTERVALS_S = 0.005, 0.0005
SAVES_PER_ROUND = 50


@contextmanager
def busy_thread():
    def compute():
        while not done.is_set():
            pass

    done = threading.Event()
    thread = threading.Thread(target=compute)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def measure(subjects, rounds):
    """Return the milliseconds per save, by interval and subject. A subject makes a record, and returns its save."""
    warm_up, _ = SAVES[1]
    for new_save in subjects.values():
        for _ in range(warm_up):
            new_save()()
    means = defaultdict(list)
    with busy_thread():
        for _ in range(rounds):
            for interval in INTERVALS_S:
                sys.setswitchinterval(interval)
                for name, new_save in subjects.items():
                    means[interval, name].append(mean(seconds(new_save()) for _ in range(SAVES_PER_ROUND)))
    return {key: median(values) * 1e3 for key, values in means.items()}


def main():
    parser = argparse.ArgumentParser(description="Measure a save beside a CPU-bound thread.")
    parser.add_argument("directory", nargs="?", default=".", help="where to write; must be on a real disk")
    parser.add_argument("--rounds", type=int, default=9)
    options = parser.parse_args()
    encode = encoder(Put)
    with tempfile.TemporaryDirectory(prefix=".bench-", dir=options.directory) as directory:
        database = Sqlite(Path(directory, "database"))
        database.connect()
        with closing(database), wal.WAL.create(Path(directory, "log"), registry=wal.RecordRegistry(entry=Put)) as log:
            subjects = {
                "WAL": lambda: partial(log.save, None, [put(wal.NEXT)]),
                "sqlite3": lambda: partial(lambda row: database.commit(None, [encode(row)], None), put(1)),
            }
            figures = measure(subjects, options.rounds)
    lines = [[str(interval), *(report.cell(figures[interval, name]) for name in subjects)] for interval in INTERVALS_S]
    print(report.markdown(["switch interval, s", *(f"{name}, ms" for name in subjects)], lines, labels=1))


if __name__ == "__main__":
    main()
