"""The process of one service."""

import asyncio
import faulthandler
import gc
import json
import logging
import math
import os
import random
import signal
import sys
import threading
import time
from contextlib import suppress
from dataclasses import asdict, dataclass
from importlib import import_module
from pathlib import Path
from unittest.mock import patch

import uvloop

from endurance import services
from endurance.boards import EXITING, Boards
from endurance.rounds import BURST_S, CYCLE_S, Round, fail, fail_with, run_blocking, since_burst_s
from endurance.watchdog import OVERSTAY_S
from support.processes import fork
from support.tasks import threads
from wal._aio import lending

LARGE_CACHES = "wal._core.lookup.recent.CACHE_BYTES", "wal._remote.values.writer.RECENT_BYTES"
"""At their real size, they would fill for minutes, and could not be told from a leak."""

LISTING_INTERVALS = "wal._remote.values.cursor.LIST_S", "wal._remote.values.stored_values.LIST_S"
"""A reader of a store can take this long to notice that its next save was deleted. A whole minute seems a hang."""

WRITER_FALLBACKS = (
    "wal._segments.directory.commit.MAX_SLEEP_S",
    "wal._batching.writer.MAX_SLEEP_S",
    "wal._batching.writer.MAX_WAKING_S",
)
"""After these times, a writer continues without being woken. They are raised, so that a lost wake-up is a stall."""

SPARE_DESCRIPTORS = 4
"""How many a service may keep once its log is closed. uvloop and gevent each keep two for the life of the process."""


@dataclass
class Role:
    name: str  # a function in ``services.py``, a hyphen and a number
    kind: str
    log: str
    is_remote: bool
    boards: str
    names: list[str]  # of the whole group
    offset_s: float  # of the group's bursts
    flavors: list[str]
    is_steady: bool  # whether it has only one round
    seed: int
    watchdog_pid: int

    def is_orphan(self):
        return os.getppid() != self.watchdog_pid


def take_a_moment(longest_s):
    """In a signal handler, this can use up the timeout of the interrupted call. gevent does not patch this sleep."""
    signal.sigtimedwait([], random.uniform(0, longest_s))


def start_alarms(offset_s):
    """Have the kernel send many signals during a burst. The watchdog could not send them that fast."""

    def on_alarm(*_):
        take_a_moment(0.001)
        since_s = since_burst_s(offset_s)
        signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-5, 0.008) if since_s < BURST_S else CYCLE_S - since_s)

    signal.signal(signal.SIGALRM, on_alarm)
    on_alarm()


def descriptors():
    """Return what each open descriptor of this process refers to."""
    targets = []
    for number in os.listdir("/proc/self/fd"):
        with suppress(FileNotFoundError):  # the listing's own descriptor
            targets.append(os.readlink(f"/proc/self/fd/{number}"))
    return targets


def print_stacks(*_):
    """Add the open files, and the stacks that ``faulthandler`` does not know."""
    print("Open:", *(target for target in descriptors() if ".boards/" not in target), sep="\n  ", file=sys.stderr)
    if "gevent" in sys.modules:
        import_module("gevent.util").print_run_info(thread_stacks=False)
    elif asyncio._get_running_loop():
        for task in asyncio.all_tasks():
            print(task.get_name(), file=sys.stderr)
            awaited = task.get_coro()
            while frame := getattr(awaited, "cr_frame", None):
                print(
                    f'  File "{frame.f_code.co_filename}", line {frame.f_lineno} in {frame.f_code.co_name}',
                    file=sys.stderr,
                )
                awaited = awaited.cr_await


class FailOnError(logging.Handler):
    """Both the library and asyncio log what they cannot raise."""

    DELIBERATE = services.DeliberateJobFailure.__name__, "after apply had refused an update"

    def emit(self, record):
        text = self.format(record)
        if record.levelno >= logging.ERROR and not any(cause in text for cause in self.DELIBERATE):
            fail(f"logged an error: {text}")


def fail_on_unraisable(found):
    """It is no fault if the alarms fill an event loop's wake-up socket, as they can on a crowded machine."""
    if not isinstance(found.exc_value, BlockingIOError):
        fail_with(found.exc_value)


async def in_loop(coroutine):
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGURG, take_a_moment, 0.001)
    await coroutine
    loop.remove_signal_handler(signal.SIGURG)  # or asyncio closes the socket to which signals are still written


def check_released(this, descriptors_at_start):
    """Check what a round has left behind. Unlike a check of growth, this needs little work to show a leak."""
    with this.within(OVERSTAY_S, "a thread of a closed log"):
        while threads():
            time.sleep(0.01)
    for _ in range(100):
        left_open = len(descriptors()) - descriptors_at_start
        if left_open <= SPARE_DESCRIPTORS:
            return
        gc.collect()
        time.sleep(0.01)  # gevent's ``os.close`` leaves the closing to its event loop
    print_stacks()
    fail(f"has {left_open} more descriptors after closing its log than at its start")


def serve(role):
    random.seed(role.seed)
    boards, service = Boards(Path(role.boards), role.names), getattr(services, role.name.split("-")[0])
    for name in LARGE_CACHES:
        patch(name, 200_000).start()
    for name in LISTING_INTERVALS:
        patch(name, 5).start()
    for name in WRITER_FALLBACKS:
        patch(name, 100_000).start()
    gc.freeze()  # so that collecting is quick
    start_alarms(role.offset_s)
    descriptors_at_start = len(descriptors())
    while boards.clocks.phase != EXITING and not role.is_orphan():
        seconds = math.inf if role.is_steady else random.choice((0.02, 0.2, 2, 6, 9))
        this = Round(role, boards, random.choice(role.flavors), seconds)
        # On a crowded machine, no event loop gets enough CPU time to count as busy, so none would ever pause.
        lending.thread_time = random.choice((time.thread_time, time.monotonic))
        if this.is_async:
            {"asyncio": asyncio, "uvloop": uvloop}[this.flavor].run(in_loop(service(this)))
        else:
            run_blocking(service(this))
        check_released(this, descriptors_at_start)


def main(role):
    signal.signal(signal.SIGWINCH, lambda *_: take_a_moment(0.1))  # this and SIGURG do nothing without a handler
    signal.signal(signal.SIGUSR1, print_stacks)
    faulthandler.register(signal.SIGUSR1, chain=True)
    faulthandler.enable()
    sys.unraisablehook = fail_on_unraisable
    threading.excepthook = lambda found: fail_with(found.exc_value)
    logging.root.addHandler(FailOnError())
    try:
        serve(role)
    except BaseException as error:
        fail_with(error)
    os._exit(0)


def start(role, output):
    """
    Start a service in a process group of its own, and return its id.

    Importing takes half a second, so the process is a fork of this one. Only gevent must patch before the imports.
    """
    if pid := fork():
        with suppress(PermissionError):  # it has done this itself, and started another program
            os.setpgid(pid, pid)
        return pid
    try:
        os.setpgid(0, 0)
        for stream in sys.stdout, sys.stderr:
            os.dup2(output.fileno(), stream.fileno())
        if role.flavors == ["gevent"]:
            os.chdir(Path(__file__).parents[1])
            arguments = "-m", "gevent.monkey", "--module", __name__, json.dumps(asdict(role))
            os.execl(sys.executable, sys.executable, *arguments)
        main(role)
    finally:
        os._exit(1)


if __name__ == "__main__":
    main(Role(**json.loads(sys.argv[1])))
