"""What ``--write`` puts in ``docs/performance.md`` and in the README, which repeats some of the figures."""

import os
import platform
from pathlib import Path
from statistics import median

from benchmarks import report, state_readers, web
from benchmarks.report import rounded
from benchmarks.rows import CLASS_ROWS, HEADLINES, LARGE_SAVE, MODEL_SAVES, REPLAY, SINGLE_SAVE, TABLES, Row
from benchmarks.services import IN_SQLITE, READING
from benchmarks.states import BLOCKING, STATES
from benchmarks.sustained import Figures, Setting

README = Path(__file__).parents[2] / "README.md"
PAGE = README.parent / "docs" / "performance.md"

COMPARED = ["services", "headlines", "records", "classes", "blobs", "bytes", "snapshots"]
"""The ``--tables`` whose figures must come from one run. The others can be written separately."""

Services = dict[tuple[Setting, str], Figures]

UNALTERED = Setting(64, "threads", "all cores", 0)
SLOW_DISK = UNALTERED._replace(sync_ms=1)
SETTINGS = {
    UNALTERED._replace(callers=8): "8 threads",
    UNALTERED: "64 threads",
    SLOW_DISK: "64 threads, slow disk",
    UNALTERED._replace(cores="one core"): "64 threads, one core",
    UNALTERED._replace(callers=256, kind="tasks"): "256 tasks",
}
"""The columns of each table of services."""

JOBS = {
    "payments": {
        "save": "`save`",
        "submit": "`submit`",
        "Batcher": "`Batcher`",
        "sqlite3 upserts": "sqlite3",
        "grouped upserts": "grouped sqlite3",
        "transact": "`transact`, with check",
        "sqlite3 transactions": "sqlite3, with check",
        "grouped transactions": "grouped, with check",
    },
    "values": {"append": "`append`", "Queue": "`Queue`", "persist-queue": "persist-queue"},
}
"""For each table, the services and the titles of their rows."""


def span(figures):
    lowest, *_, highest = map(rounded, sorted(figures))
    return lowest if lowest == highest else f"{lowest} to {highest}"


def write_machine(sync_us):
    system = f"{platform.system()} {platform.release().partition('-')[0]}, Python {platform.python_version()}"
    report.fill(PAGE, system=f"{system}, {os.cpu_count()} {platform.machine()} cores", sync=rounded(sync_us / 1000))
    report.fill(README, cores=str(os.cpu_count()), sync=rounded(sync_us / 1000))


def rate_table(rates: dict[str, list[float]]) -> str:
    """Return a table with a row for each title, and a column for each of the settings."""
    lines = [[title, *map(rounded, figures)] for title, figures in rates.items()]
    return report.markdown(["calls/s", *SETTINGS.values()], lines, labels=1)


def rates_of(service: str, found: Services) -> list[float]:
    return [found[setting, service].calls_per_s for setting in SETTINGS]


def write_rates(name: str, found: Services) -> None:
    rates = {title: rates_of(service, found) for service, title in JOBS[name].items() if (UNALTERED, service) in found}
    report.write_table(PAGE, name, rate_table(rates))


def write_services(found):
    write_rates("payments", found)
    ours, plain, grouped = (rounded(found[UNALTERED, name].p99_ms) for name in ("save", *IN_SQLITE["save"]))
    report.fill(PAGE, p99_save=ours, p99_sqlite=plain, p99_grouped=grouped)


def write_summary(medians: dict[tuple[Row, str], float], found: Services) -> None:
    """Write the README's table, from the medians of the headlines and the figures of the services."""

    def one_caller(title: str, row: Row) -> list[str]:
        second = {"µs": 1e6, "ms": 1e3}[row.unit]
        entries = row.argument
        return [title, *(rounded(entries * second / medians[row, name]) for name in ("WAL", "sqlite3")), ""]

    def many_callers(ours: str) -> list[str]:
        rates = (found[UNALTERED, name].calls_per_s for name in (ours, *IN_SQLITE[ours]))
        return [f"`{ours}`, {UNALTERED.who}", *map(rounded, rates)]

    lines = [
        one_caller("`save`, one caller", SINGLE_SAVE),
        one_caller("`read_wal` of 20,000 such saves", REPLAY),
        one_caller("`save` of 1,000 entries", LARGE_SAVE),
        *map(many_callers, IN_SQLITE),
    ]
    head = ["entries/s", "`wal`", "sqlite3", "grouped sqlite3"]
    report.write_table(README, "summary", report.markdown(head, lines, labels=1))


def write_reads(found):
    peers = [rates_of(name, found) for name, service in READING.items() if not service.is_ours]
    rates = {
        "`transact`": rates_of("transact reads", found),
        "`peek`": rates_of("peek", found),
        "grouped sqlite3": [max(column) for column in zip(*peers, strict=True)],
    }
    report.write_table(PAGE, "reads", rate_table(rates))


def write_web(found):
    titles = JOBS["payments"]
    ours_and_peers = {titles.get(name, name): found[name] for name in web.ENDPOINTS}
    report.write_table(PAGE, "web", web.figure_table(ours_and_peers))


def write_states(found):
    lines = []
    for state in STATES:
        restart = rounded(median(found[state, mode].restart_s for mode in BLOCKING))  # no mode affects a restart
        for mode in BLOCKING:
            row = found[state, mode]
            title = f"{state.title}, {rounded(row.state_mb)} MB"
            figures = map(rounded, [row.longest_s, row.others_s, row.peak_mb])
            lines.append([title, mode, *figures, restart] if mode == "default" else ["", mode, *figures, ""])
    head = ["state", "snapshots", "longest call, s", "others wait, s", "peak memory, MB", "worst restart, s"]
    report.write_table(PAGE, "states", report.markdown(head, lines))
    comfortable, million = (rounded(found[state, "default"].longest_s) for state in STATES[:2])
    report.fill(README, pause=comfortable, million_pause=million)
    comfortable, million = (rounded(found[state, "unaudited"].longest_s) for state in STATES[:2])
    report.fill(README, unaudited_pause=comfortable, unaudited_million_pause=million)


def write_pickle(figures):
    report.fill(PAGE, pickle_wait=rounded(figures.wait_s))


def write_readers(figures):
    def of_machines(*rows):
        return [figures[row, name] for row in rows for name in state_readers.MACHINES]

    report.fill(
        PAGE,
        reader_idle=rounded(max(of_machines(state_readers.IDLE))),
        sqlite_idle=rounded(figures[state_readers.IDLE, "sqlite3"]),
        reader_opening=span(of_machines(state_readers.OPEN_SNAPSHOT, state_readers.OPEN_EVENTS)),
        owner_speed=span(of_machines(state_readers.OWNER)),
        reader_sharing=rounded(min(of_machines(state_readers.SHARING))),
    )


def write_rows(medians, tables, ours, peers):
    """Write those of the tables that ``rows.py`` defines. The overheads are for developers."""
    for name in tables:
        if name == "headlines":
            report.draw_chart(medians, ours, peers, HEADLINES, PAGE.with_suffix(".svg"))
        elif name == "classes":
            report.write_table(PAGE, name, report.class_table(medians, CLASS_ROWS))
            report.fill(README, models=span(medians[row, "WAL"] / medians[row, "sqlite3"] for row in MODEL_SAVES))
        elif name in TABLES and name != "overheads":
            rows = [*HEADLINES, *TABLES[name]] if name == "records" else TABLES[name]  # a chart cannot be searched
            report.write_table(PAGE, name, report.figure_table(medians, [*ours, *peers, "disk"], rows, rounded))
