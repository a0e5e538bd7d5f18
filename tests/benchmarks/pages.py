"""
What ``--write`` puts in ``docs/performance.md`` and in the README, which mostly has ratios of the same figures.

Each figure depends on one of the ``--tables``, so these can be written separately.
"""

import os
import platform
from pathlib import Path
from statistics import median

from benchmarks import report, state_readers, web
from benchmarks.report import rounded
from benchmarks.rows import CLASS_ROWS, HEADLINES, MODEL_SAVES, TABLES
from benchmarks.services import IN_SQLITE, READING
from benchmarks.states import BLOCKING, STATES
from benchmarks.sustained import Setting

README = Path(__file__).parents[2] / "README.md"
PAGE = README.parent / "docs" / "performance.md"

UNALTERED = Setting(64, "threads", "all cores", 0)
SLOW_DISK = UNALTERED._replace(sync_ms=1)
SETTINGS = {
    UNALTERED._replace(callers=8): "8 threads",
    UNALTERED: "64 threads",
    SLOW_DISK: "64 threads, slow disk",
    UNALTERED._replace(cores="one core"): "64 threads, one core",
    UNALTERED._replace(callers=256, kind="tasks"): "256 tasks",
}
"""The rows of each table of services."""

JOBS = {
    "payments": {
        "save": "`save`",
        "submit": "`submit`",
        "Batcher": "`Batcher`",
        "sqlite3 upserts": "sqlite3",
        "grouped upserts": "grouped sqlite3",
    },
    "transactions": {
        "transact": "`transact`",
        "sqlite3 transactions": "sqlite3",
        "grouped transactions": "grouped sqlite3",
    },
    "values": {"append": "`append`", "Queue": "`Queue`", "persist-queue": "persist-queue"},
}
"""For each table, the services and the titles of their columns."""


def span(figures):
    lowest, *_, highest = sorted(figures)
    return f"{rounded(lowest)} to {rounded(highest)}"


def write_machine(sync_us):
    system = f"{platform.system()} {platform.release().partition('-')[0]}, Python {platform.python_version()}"
    report.fill(PAGE, system=f"{system}, {os.cpu_count()} {platform.machine()} cores", sync=rounded(sync_us / 1000))
    report.fill(README, cores=str(os.cpu_count()), sync=rounded(sync_us / 1000))


def write_rates(name, columns, found):
    columns = {service: title for service, title in columns.items() if (UNALTERED, service) in found}
    lines = [
        [title, *(rounded(found[setting, service].calls_per_s) for service in columns)]
        for setting, title in SETTINGS.items()
    ]
    report.write_table(PAGE, name, report.markdown(["calls/s", *columns.values()], lines, labels=1))


def write_services(found):
    def speeds(ours, theirs):
        return [found[each, ours].calls_per_s / found[each, theirs].calls_per_s for each in (UNALTERED, SLOW_DISK)]

    for name, columns in JOBS.items():
        write_rates(name, columns, found)
    ours, plain, grouped = (rounded(found[UNALTERED, name].p99_ms) for name in ("save", *IN_SQLITE["save"]))
    report.fill(PAGE, p99_save=ours, p99_sqlite=plain, p99_grouped=grouped)

    lines = [
        [
            f"`{name}`",
            rounded(found[UNALTERED, name].calls_per_s),
            *("{} ({})".format(*map(rounded, speeds(name, peer))) for peer in peers),
        ]
        for name, peers in IN_SQLITE.items()
    ]
    head = ["64 threads", "calls/s", "relative to sqlite3", "to grouped sqlite3"]
    report.write_table(README, "services", report.markdown(head, lines, labels=1))


def write_reads(found):
    def rates(setting):
        best = max(found[setting, name].calls_per_s for name, service in READING.items() if not service.is_ours)
        return found[setting, "transact reads"].calls_per_s, found[setting, "peek"].calls_per_s, best

    lines = [[title, *map(rounded, rates(setting))] for setting, title in SETTINGS.items()]
    head = ["calls/s", "`transact`", "`peek`", "grouped sqlite3"]
    report.write_table(PAGE, "reads", report.markdown(head, lines, labels=1))


def write_web(found):
    def speed_of_save(peer):
        return rounded(found["save"][0].requests_per_s / found[peer][0].requests_per_s)

    titles = JOBS["payments"] | JOBS["transactions"]
    ours_and_peers = {titles.get(name, name): found[name] for name in web.ENDPOINTS}
    report.write_table(PAGE, "web", web.figure_table(ours_and_peers))
    report.fill(README, web_aiosqlite=speed_of_save("aiosqlite"), web_grouped=speed_of_save("grouped upserts"))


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
    comfortable, million = (found[state, "default"] for state in STATES[:2])
    report.fill(
        README,
        pause=rounded(comfortable.longest_s),
        memory=rounded(comfortable.peak_mb),
        million_pause=rounded(million.longest_s),
    )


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
    """Write those of the tables that ``rows.py`` defines. The overheads are for developers, who run them."""
    for name in tables:
        if name == "headlines":
            report.draw_chart(medians, ours, peers, HEADLINES, PAGE.with_suffix(".svg"))
        elif name == "classes":
            report.write_table(PAGE, name, report.class_table(medians, CLASS_ROWS))
            report.fill(README, models=span(medians[row, "sqlite3"] / medians[row, "WAL"] for row in MODEL_SAVES))
        elif name in TABLES and name != "overheads":
            report.write_table(PAGE, name, report.figure_table(medians, [*ours, *peers, "disk"], TABLES[name]))
