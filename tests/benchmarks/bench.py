"""
Measure this library beside etcd's log in Go, sqlite3, LMDB, RocksDB, persist-queue and the bare disk: ``make bench``.

Each measurement runs in a new process and a new directory. In each round the subjects take turns at each row, so a
slow spell of the machine affects them all. Every subject is warmed up first; see ``timing.py``. The figures are medians
of the rounds. The services, which keep running, are measured by ``sustained.py``, and in a real server by
``web.py``. Large state machines are measured by ``states.py`` and ``pickles.py``, and readers by ``state_readers.py``.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import traceback
from collections import defaultdict
from contextlib import ExitStack
from importlib.util import find_spec
from pathlib import Path
from statistics import median

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests"))

from benchmarks import ours, pages, peers, pickles, report, services, snapshots, state_readers, states, sustained, web  # noqa: E402
from benchmarks.rows import SINGLE_ENTRY, TABLES, Row  # noqa: E402

OURS = {
    "WAL": ours.WAL,
    "WAL, packed": ours.PackedWAL,
    "WAL, NEXT": ours.NumberedBlobs,
    "WAL, explicit": ours.ExplicitBlobs,
    "wal.open": ours.Log,
    "marker": snapshots.InMarker,
    "SnapshotData": snapshots.InData,
}
PEERS = {
    "sqlite3": peers.Sqlite,
    "Go": peers.Go,
    "LMDB": peers.LMDB,
    "RocksDB": peers.RocksDB,
}
SUBJECTS = OURS | PEERS | {"disk": peers.Disk}
ALL_SUBJECTS = [*SUBJECTS, *(services.SERVICES | web.ENDPOINTS)]
OTHER = "other "


def serve():
    """Take one measurement for each line of the input, in a forked child: importing takes longer than most of them."""
    for line in sys.stdin:
        name, method, argument, path = json.loads(line)
        if not os.fork():
            try:
                answer = getattr(SUBJECTS[name](Path(path, "log")), method)(argument)
            except BaseException:
                answer = traceback.format_exc()
            print(json.dumps(answer), flush=True)
            os._exit(0)
        if os.wait()[1]:
            sys.exit(f"{name} has crashed in {method}")


def start_server(checkout):
    environment = {**os.environ, "PYTHONPATH": str(checkout / "src")}
    command = [sys.executable, __file__, "--serve"]
    return subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def measure(name, row, server, directory):
    """Return one figure, or ``None`` if the other checkout lacks an option or a name that the row needs."""
    with tempfile.TemporaryDirectory(dir=directory) as path:
        os.sync()  # earlier measurements must not leave this one their dirty pages
        print(json.dumps([name.removeprefix(OTHER), row.method, row.argument, path]), file=server.stdin, flush=True)
        answer = json.loads(server.stdout.readline() or '"the process has ended"')
    if not isinstance(answer, str):
        return answer
    if not (name.startswith(OTHER) and re.search("unexpected keyword argument|module 'wal' has no attribute", answer)):
        sys.exit(f"{name}, {row.title}:\n{answer}")
    return None


class Rounds:
    """The measurement of some rows. A turn is one round, so that ``sustained`` can run services in between."""

    def __init__(
        self, checkouts: dict[str, Path], names_by_row: dict[Row, list[str]], fixed_rounds: int | None, directory: Path
    ) -> None:
        self._checkouts, self._names_by_row, self._directory = checkouts, names_by_row, directory
        self._fixed_rounds = fixed_rounds
        self._needed = max((fixed_rounds or row.rounds for row in names_by_row), default=0)
        self._done, self._figures = 0, defaultdict(list)

    @property
    def progress(self) -> float:
        return sustained.share_of(self._done, self._needed)

    def _is_due(self, row: Row) -> bool:
        """Spread the row's rounds over the whole run."""
        return bool(self._fixed_rounds) or self._done * row.rounds % self._needed < row.rounds

    def take_turn(self) -> None:
        print(f"round {self._done + 1} of {self._needed}", file=sys.stderr)
        with ExitStack() as stack:  # new servers each round, so that none keeps a lucky memory layout
            servers = {each: stack.enter_context(start_server(each)) for each in set(self._checkouts.values())}
            for row, names in self._names_by_row.items():
                if self._is_due(row):
                    first = self._done % max(len(names), 1)
                    for name in names[first:] + names[:first]:
                        server = servers[self._checkouts[name]]
                        self._figures[row, name].append(measure(name, row, server, self._directory))
        os.sync()  # a service may have the next turn
        self._done += 1

    def finish(self) -> dict[tuple[Row, str], float]:
        """Run the remaining rounds, and return the medians by row and subject."""
        sustained.take_turns([self])
        return {key: median(values) for key, values in self._figures.items() if None not in values}


def installed_subjects():
    needs = {
        "Go": shutil.which("go"),
        "LMDB": find_spec("lmdb"),
        "RocksDB": find_spec("rocksdict"),
        "persist-queue": find_spec("persistqueue"),
        "aiosqlite": find_spec("aiosqlite"),
    }
    if missing := [name for name, found in needs.items() if not found]:
        print(f"not installed, so left out: {', '.join(missing)}", file=sys.stderr)
    return [name for name in ALL_SUBJECTS if name not in missing]


def is_wanted(title, texts):
    return any(text in title.replace("`", "") for text in texts or [""])


def choose_services(offered, names, against):
    """Return a service's name and a checkout for each title."""
    subjects = {name: (name, ROOT) for name in offered if name in names}
    if against:
        subjects |= {OTHER + name: (name, against.resolve()) for name in subjects if offered[name].is_ours}
    return subjects


def run_services(table, options, names, directory, rounds):
    """Measure and report the services of a table that are among these subjects."""
    subjects = choose_services(services.TABLES[table], names, options.against)
    settings = pages.SETTINGS if options.write else sustained.SETTINGS
    settings = [each for each in settings if is_wanted(f"{each.who}, {each.machine}", options.only)]
    if not subjects or not settings:
        return
    beside = [rounds] if table == "services" else []  # see pages.COMPARED
    found = sustained.measure_all(subjects, settings, directory, beside)
    print("Calls per second (calls per sync; p99 in ms):", sustained.figure_table(found), sep="\n\n", end="\n\n")
    print("Calls per sync, last window / first:", sustained.sharing_table(found), sep="\n\n", end="\n\n")
    if options.write and table == "reads":
        pages.write_reads(found)
    elif options.write and table == "values":
        pages.write_rates("values", found)
    elif options.write:
        pages.write_services(found)
        medians = rounds.finish()
        pages.write_summary(medians, found)
        pages.write_machine(sync_us=medians[SINGLE_ENTRY, "disk"])


def run_web(options, names, directory):
    subjects = choose_services(web.ENDPOINTS, names, options.against)
    for setting in [web.UNALTERED] if options.write else web.SETTINGS:
        title = f"{setting.who}, {setting.machine}"
        if subjects and is_wanted(title, options.only):
            found = web.measure(subjects, setting, directory)
            print(f"FastAPI, {title}:", web.figure_table(found), sep="\n\n", end="\n\n")
            if options.write:
                pages.write_web(found)


def run_states(options):
    chosen = [state for state in states.STATES if is_wanted(state.title, options.only)]
    if chosen and not options.subjects:
        found = states.measure_all(chosen, states.BLOCKING, options.rounds, options.against)
        print(states.figure_table(found), end="\n\n")
        if options.write:
            pages.write_states(found)


def run_pickle(options):
    if is_wanted(pickles.TITLE, options.only) and not options.subjects:
        figures = pickles.measure(options.rounds or pickles.ROUNDS)
        print(pickles.figure_table(figures), end="\n\n")
        if options.write:
            pages.write_pickle(figures)


def run_readers(options):
    if is_wanted(state_readers.TITLE, options.only) and not options.subjects:
        with tempfile.TemporaryDirectory(prefix=".bench-", dir=options.directory) as directory:
            figures = state_readers.measure(Path(directory), options.rounds or state_readers.ROUNDS)
        print(state_readers.figure_table(figures), end="\n\n")
        if options.write:
            pages.write_readers(figures)


def main():
    parser = argparse.ArgumentParser(description="Measure durable saves, reads and queues beside other libraries.")
    tables = [*services.TABLES, "web", "states", "pickle", "readers", *TABLES]
    parser.add_argument("--rounds", type=int, help="default: from 1 to 7, depending on the row")
    parser.add_argument("--tables", nargs="+", choices=tables, default=tables, help="only these tables")
    parser.add_argument("--only", nargs="+", help="only rows whose title contains one of these texts")
    parser.add_argument("--subjects", nargs="+", choices=ALL_SUBJECTS, help="only these columns or services")
    parser.add_argument("--against", type=Path, metavar="PATH", help="also measure another checkout")
    parser.add_argument("--directory", type=Path, default=ROOT, help="where to write; must be on a real disk")
    parser.add_argument("--write", action="store_true", help="update docs/performance.md, its chart, and the README")
    parser.add_argument("--serve", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve:
        serve()
        return
    if options.write and (options.only or options.subjects or options.rounds):
        parser.error("--write needs whole tables, so it excludes --only, --subjects and --rounds")
    is_chosen = [table in options.tables for table in pages.COMPARED]
    if options.write and any(is_chosen) and not all(is_chosen):
        parser.error(f"--write needs these tables together, because readers compare them: {' '.join(pages.COMPARED)}")
    names = options.subjects or installed_subjects()
    checkouts = {name: ROOT for name in names if name in SUBJECTS}
    baselines = [name for name in PEERS if name in checkouts]
    if options.against:
        checkouts |= {OTHER + name: options.against.resolve() for name in OURS if name in checkouts}
        baselines.append(OTHER + "{}")
    rows = [row for name in options.tables for row in TABLES.get(name, []) if is_wanted(row.title, options.only)]
    names_by_row = {
        row: [
            name
            for name in checkouts
            if hasattr(SUBJECTS[name.removeprefix(OTHER)], row.method)
            if options.subjects or not row.subjects or name.removeprefix(OTHER) in row.subjects
        ]
        for row in rows
    }
    with tempfile.TemporaryDirectory(prefix=".bench-", dir=options.directory) as directory:
        rounds = Rounds(checkouts, names_by_row, options.rounds, Path(directory))
        for table in services.TABLES:
            if table in options.tables:
                run_services(table, options, names, Path(directory), rounds)
        if "web" in options.tables:
            run_web(options, names, Path(directory))
        medians = rounds.finish()
    if medians:
        print(report.figure_table(medians, checkouts, rows), end="\n\n")
        print(report.ratio_table(medians, OURS, baselines, rows))
    if options.write:
        pages.write_rows(medians, options.tables, OURS, PEERS)
    if "states" in options.tables:
        run_states(options)
    if "pickle" in options.tables:
        run_pickle(options)
    if "readers" in options.tables:
        run_readers(options)


if __name__ == "__main__":
    main()
