"""
Measure this library beside etcd's log in Go, sqlite3, LMDB, RocksDB, persist-queue and the bare disk: ``make bench``.

Each measurement runs in a new process and a new directory. In each round the subjects take turns at each row, so a
slow spell of the machine affects them all. The figures are medians of the rounds.
"""

import argparse
import json
import os
import platform
import shutil
import subprocess
import sys
import tempfile
from collections import defaultdict
from importlib.util import find_spec
from pathlib import Path
from statistics import median

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests"))

from benchmarks import ours, peers, report  # noqa: E402
from benchmarks.rows import HEADLINES, ROWS  # noqa: E402

OURS = {"WAL": ours.WAL, "WAL, packed": ours.PackedWAL, "wal.open": ours.Log}
PEERS = {"Go": peers.Go, "sqlite3": peers.Sqlite, "LMDB": peers.LMDB, "RocksDB": peers.RocksDB}
SUBJECTS = OURS | PEERS | {"disk": peers.Disk, "persist-queue": peers.PersistQueue}
OTHER = "other "


def measure(name, row, checkout, directory):
    """Return one figure, or ``None`` if the other checkout lacks an option that the row needs."""
    with tempfile.TemporaryDirectory(dir=directory) as path:
        os.sync()  # earlier measurements must not leave this one their dirty pages
        work = json.dumps([name.removeprefix(OTHER), row.method, row.size, path])
        environment = {**os.environ, "PYTHONPATH": str(checkout / "src")}
        command = [sys.executable, __file__, "--worker", work]
        done = subprocess.run(command, env=environment, capture_output=True, text=True)
    if name.startswith(OTHER) and "unexpected keyword argument" in done.stderr:
        return None
    if done.returncode:
        sys.exit(f"{name}, {row.title}:\n{done.stderr}")
    return float(done.stdout)


def measure_all(checkouts, rows, rounds, directory):
    """Return the medians by row and subject."""
    figures = defaultdict(list)
    for round in range(rounds):
        print(f"round {round + 1} of {rounds}", file=sys.stderr)
        for row in rows:
            names = [name for name in checkouts if hasattr(SUBJECTS[name.removeprefix(OTHER)], row.method)]
            first = round % max(len(names), 1)
            for name in names[first:] + names[:first]:
                if None not in figures[row, name]:
                    figures[row, name].append(measure(name, row, checkouts[name], directory))
    return {key: median(values) for key, values in figures.items() if None not in values}


def installed_subjects():
    needs = {
        "Go": shutil.which("go"),
        "LMDB": find_spec("lmdb"),
        "RocksDB": find_spec("rocksdict"),
        "persist-queue": find_spec("persistqueue"),
    }
    if missing := [name for name, found in needs.items() if not found]:
        print(f"not installed, so left out: {', '.join(missing)}", file=sys.stderr)
    return [name for name in SUBJECTS if name not in missing]


def write_documents(medians, rounds):
    system = f"{platform.system()} {platform.release().partition('-')[0]}, {os.cpu_count()} {platform.machine()} cores"
    method = f"Medians of {rounds} rounds on {system}, Python {platform.python_version()}."
    tables = [report.figure_table(medians, SUBJECTS, rows) for rows in (ROWS[:-1], ROWS[-1:])]
    report.write(ROOT / "docs" / "performance.md", "\n\n".join([*tables, method]))
    report.write(ROOT / "README.md", report.figure_table(medians, OURS | PEERS, HEADLINES))
    report.draw_chart(medians, OURS, PEERS, HEADLINES[:4], ROOT / "docs" / "performance.svg")


def main():
    parser = argparse.ArgumentParser(description="Measure durable saves, reads and queues beside other libraries.")
    parser.add_argument("--rounds", type=int, default=7, help="default: 7")
    parser.add_argument("--only", default="", help="only rows whose title contains this text")
    parser.add_argument("--subjects", nargs="+", choices=SUBJECTS, help="only these columns")
    parser.add_argument("--against", type=Path, metavar="PATH", help="also measure another checkout of this project")
    parser.add_argument("--directory", type=Path, default=ROOT, help="where to write; must be on a real disk")
    parser.add_argument("--write", action="store_true", help="update docs/performance.md, its chart, and README.md")
    parser.add_argument("--worker", type=json.loads, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.worker:
        name, method, size, path = options.worker
        print(getattr(SUBJECTS[name](Path(path, "log")), method)(size))
        return
    if options.write and (options.only or options.subjects):
        parser.error("--write needs the whole table, so it excludes --only and --subjects")
    checkouts = dict.fromkeys(options.subjects or installed_subjects(), ROOT)
    baselines = [name for name in PEERS if name in checkouts]
    if options.against:
        checkouts |= {OTHER + name: options.against.resolve() for name in OURS if name in checkouts}
        baselines.append(OTHER + "{}")
    rows = [row for row in ROWS if options.only in row.title]
    with tempfile.TemporaryDirectory(prefix=".bench-", dir=options.directory) as directory:
        medians = measure_all(checkouts, rows, options.rounds, Path(directory))
    print(report.figure_table(medians, checkouts, rows), report.ratio_table(medians, OURS, baselines, rows), sep="\n\n")
    if options.write:
        write_documents(medians, options.rounds)


if __name__ == "__main__":
    main()
