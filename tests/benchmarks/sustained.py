"""
Measure services whose callers never stop: ``make bench OPTIONS='--tables services'``. Needs Linux and a C compiler.

Each service runs in a process of its own. The processes take turns, one window at a time, and are frozen with SIGSTOP
in between. So a slow spell of the machine affects them all, and yet no service ever drains its queues. A fault that
lasts only while the callers stay busy, such as a line of threads at a lock, would not show in a series of bursts.

All services of a table take turns in all settings, so that its rows can be compared as well as its columns. A service's
windows are divided into three runs, and its rate is their median. The median of single windows would leave out its
housekeeping.
"""

import asyncio
import json
import logging
import os
import signal
import subprocess
import sys
import tempfile
import threading
import traceback
from array import array
from bisect import bisect
from contextlib import ExitStack
from itertools import accumulate, pairwise, product
from pathlib import Path
from statistics import median, quantiles
from time import monotonic, sleep
from typing import NamedTuple

from benchmarks import report, syncs
from benchmarks.services import SERVICES

WINDOW_S, MIN_WINDOWS, RUNS = 0.4, 7, 3

LEAD_IN_SYNCS = 10
"""A window starts after this many syncs. To a service, being frozen looks like one slow sync, and it may react."""


class Setting(NamedTuple):
    """Who calls a service, and on what machine. ``sync_ms`` is the least time that a sync takes."""

    callers: int
    kind: str
    cores: str
    sync_ms: int

    @property
    def who(self):
        return f"{self.callers} {self.kind}"

    @property
    def machine(self):
        return f"{self.cores}, {f'{self.sync_ms} ms' if self.sync_ms else 'disk'}"


SETTINGS = [
    Setting(*callers, cores, sync_ms)
    for callers, cores, sync_ms in product(
        [(8, "threads"), (64, "threads"), (256, "tasks")], ["one core", "all cores"], [0, 1]
    )
]


class Figures(NamedTuple):
    """The result of a service. Only the last figure includes the first window, which is the warm-up."""

    calls_per_s: float
    calls_per_sync: float
    p99_ms: float
    sharing_kept: float
    """The calls per sync in the last window, divided by those in the first."""


# ---------------------------------------------------------------------------------------- in a service's process


def use_cores(setting):
    if setting.cores == "one core":
        os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})


def serve(name, setting, path):
    """Run a service, and answer each line of the input with its counts. At the end, print when each call returned."""

    def repeat(call, times):
        while True:
            times.append(monotonic())
            call()

    async def repeat_in_task(call, times):
        while True:
            times.append(monotonic())
            await call()

    def run_threads():
        with SERVICES[name].in_threads(path) as call:
            wait_for_turn()
            for times in all_times[1:]:
                threading.Thread(target=repeat, args=[call, times]).start()
            repeat(call, all_times[0])

    async def run_tasks():
        async with SERVICES[name].in_tasks(path) as call:
            wait_for_turn()
            await asyncio.gather(*(repeat_in_task(call, times) for times in all_times))

    def wait_for_turn():
        syncs.restart(setting.sync_ms)
        print(flush=True)
        sys.stdin.readline()
        threading.Thread(target=answer).start()

    def answer():
        for _ in sys.stdin:
            print(json.dumps([sum(max(len(times) - 1, 0) for times in all_times), syncs.count()]), flush=True)
        print(json.dumps([times.tolist() for times in all_times]), flush=True)
        os._exit(0)

    def fail(error):
        traceback.print_exception(error)
        os._exit(1)

    use_cores(setting)
    logging.getLogger("wal").setLevel(logging.ERROR)  # or it reports that slow sync
    all_times = [array("d") for _ in range(setting.callers)]
    threading.excepthook = lambda hook: fail(hook.exc_value)
    try:
        run_threads() if setting.kind == "threads" else asyncio.run(run_tasks())
    except Exception as error:
        fail(error)


# ------------------------------------------------------------------------------------------ in the main process


class Window(NamedTuple):
    """A turn of a service: when it was resumed, when measuring started and ended, and what it did in that time."""

    resumed: float
    start: float
    end: float
    calls: int
    syncs: int

    @property
    def calls_per_sync(self):
        return self.calls / max(self.syncs, 1)


def environment_for(checkout, library):
    """Return the environment of a process that runs these benchmarks with a checkout's ``wal``."""
    paths = os.pathsep.join([str(checkout / "src"), str(Path(__file__).parents[1])])
    return {**os.environ, "PYTHONPATH": paths, "LD_PRELOAD": str(library)}


def share_of(done, needed):
    return done / needed if needed else 1


def take_turns(processes):
    """Give each turn to the process that is furthest behind, so that each one's turns span the whole time."""
    while (behind := min(processes, key=lambda each: each.progress)).progress < 1:
        behind.take_turn()


def median_rate(windows, count):
    """Divide the windows into consecutive runs, and return the median of their rates. ``count`` takes a window."""
    number = min(RUNS, len(windows))
    runs = [windows[len(windows) * run // number : len(windows) * (run + 1) // number] for run in range(number)]
    return median(sum(map(count, run)) / sum(window.end - window.start for window in run) for run in runs)


class Running:
    """The process of a service, which runs only during ``take_turn`` and ``finish``."""

    def __init__(self, stack, name, checkout, setting, directory, library):
        path = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=directory)), "data")
        command = [sys.executable, "-m", __name__, json.dumps([name, setting, str(path)])]
        environment = environment_for(checkout, library)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self._process = stack.enter_context(subprocess.Popen(command, env=environment, bufsize=1, text=True, **pipes))
        stack.callback(self._process.kill)
        self._name, self._windows, self._syncs = name, [], 0
        self._read()

    @property
    def progress(self):
        calls = sum(window.calls for window in self._windows)
        return min(len(self._windows) / MIN_WINDOWS, share_of(calls, SERVICES[self._name].calls))

    def _read(self):
        return self._process.stdout.readline() or sys.exit(f"{self._name} has failed")

    def _counts(self):
        print(file=self._process.stdin)
        calls, self._syncs = json.loads(self._read())
        return calls, self._syncs

    def take_turn(self):
        resumed, enough_syncs = monotonic(), self._syncs + LEAD_IN_SYNCS
        self._process.send_signal(signal.SIGCONT)
        if not self._windows:
            print(file=self._process.stdin)  # starts the callers
        while (before := self._counts())[1] < enough_syncs:
            sleep(0.005)
        start = monotonic()
        sleep(WINDOW_S)
        after = self._counts()
        self._process.send_signal(signal.SIGSTOP)
        self._windows.append(Window(resumed, start, monotonic(), after[0] - before[0], after[1] - before[1]))

    def finish(self):
        self._process.stdin.close()
        self._process.send_signal(signal.SIGCONT)
        return figures_of(self._windows, json.loads(self._read()))


def figures_of(windows, all_times):
    """Compute the figures from the times between each caller's calls. While a service is frozen, no time passes."""

    def window_at(time):
        return bisect(resumed, time) - 1

    def running_time(time):
        return time - resumed[window_at(time)] + elapsed[window_at(time)]

    def is_measured(time):
        window = windows[window_at(time)]
        return window is not first and window.start < time <= window.end

    first, *later = windows
    resumed = [window.resumed for window in windows]
    elapsed = [0, *accumulate(window.end - window.resumed for window in windows)]
    calls = [(start, end) for times in all_times for start, end in pairwise(times) if is_measured(end)]
    return Figures(
        median_rate(later, lambda window: window.calls),
        sum(window.calls for window in later) / sum(window.syncs for window in later),
        quantiles([running_time(end) - running_time(start) for start, end in calls], n=100)[-1] * 1e3,
        later[-1].calls_per_sync / first.calls_per_sync if first.calls else float("nan"),
    )


def measure_all(subjects, settings, directory, beside=()):
    """
    Return the figures by setting and title. ``subjects`` has the name of a service and a checkout for each title.

    The measurements in ``beside`` take their turns among the services.
    """
    print(f"services: {', '.join(subjects)}", file=sys.stderr)
    library = syncs.build(directory)
    os.sync()
    with ExitStack() as stack:
        running = {
            (setting, title): Running(stack, name, checkout, setting, directory, library)
            for setting in settings
            for title, (name, checkout) in subjects.items()
        }
        take_turns([*running.values(), *beside])
        return {key: each.finish() for key, each in running.items()}


# ------------------------------------------------------------------------------------------------------- tables


def table(found, cell):
    """Return a table with a line for each service and its callers, and a column for each machine."""
    machines, lines = list(dict.fromkeys(setting.machine for setting, _ in found)), {}
    for (setting, title), figures in sorted(found.items(), key=lambda item: item[0][0].callers):
        lines.setdefault((setting.who, title), {})[setting.machine] = cell(figures)
    rows, previous = [], None
    for (who, label), cells in lines.items():
        rows.append(["" if who == previous else who, label, *(cells.get(machine, "") for machine in machines)])
        previous = who
    return report.markdown(["callers", "service", *machines], rows)


def figure_table(found):
    def cell(figures):
        return "{} ({}; {})".format(*map(report.rounded, figures[:3]))

    return table(found, cell)


def sharing_table(found):
    return table(found, lambda figures: f"{figures.sharing_kept:.2f}")


if __name__ == "__main__":
    name, setting, path = json.loads(sys.argv[1])
    serve(name, Setting(*setting), Path(path))
