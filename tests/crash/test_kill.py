"""Real processes that are killed with ``kill -9``, at any moment of their work."""

from __future__ import annotations

import math
import os
import random
import signal
import time
import traceback
from collections.abc import Callable
from pathlib import Path

import pytest

import wal
from crash.plan import NO_LOG, SMALL, Plan, recovered_steps, write
from support.formats import BOTH_FORMATS
from support.processes import fork

pytestmark = [BOTH_FORMATS, pytest.mark.proof, pytest.mark.posix("fork")]


class Writer:
    """A forked process that writes the steps of a plan after ``number`` until it is killed."""

    def __init__(self, path: Path, plan: Plan, number: int, *, sync: bool) -> None:
        reading, pipe = os.pipe()
        self._process = fork()
        if self._process == 0:
            try:
                report = lambda what, number: os.write(pipe, f"{what} {number}\n".encode())  # noqa: E731
                write(path, plan, number, 10**9, report, sync=sync, **SMALL)
            except BaseException:
                traceback.print_exc()
            finally:
                os._exit(1)
        os.close(pipe)
        self._reports = os.fdopen(reading)
        self._promised = {"begun": number, "done": number}

    def wait_for(self, done: float) -> None:
        """Read the reports until this many steps are acknowledged, or the process has ended."""
        while self._promised["done"] < done and (line := self._reports.readline()):
            what, number = line.split()
            self._promised[what] = int(number)

    def stop(self) -> None:
        """Stop the process without ending it."""
        os.kill(self._process, signal.SIGSTOP)

    def kill(self) -> dict[str, int]:
        """Kill the process, and return the last numbers that it reported."""
        os.kill(self._process, signal.SIGKILL)
        _, status = os.waitpid(self._process, 0)
        assert os.WIFSIGNALED(status), "the writer has failed"
        with self._reports:
            self.wait_for(math.inf)
        return self._promised


@pytest.mark.parametrize("sync", [True, False], ids=["sync", "no sync"])
def test_no_kill_loses_an_acknowledged_save(
    sync: bool, memory: Path, effort: Callable[..., int], count: Callable[..., None]
) -> None:
    """One log survives all kills: while it is created, written, purged, opened, or closed."""
    path, plan, number = memory / "log", Plan(0 if sync else 1), NO_LOG
    rng = random.Random(sync)
    kills = effort(quick=40, full=1000, deep=20_000)
    for kill in range(kills):
        writer = Writer(path, plan, number, sync=sync)
        if kill % 2:  # the others may still be starting
            writer.wait_for(number + 3)
        time.sleep(rng.uniform(0, 0.03))
        if kill % 10 == 9:
            writer.stop()
            if wal.exists(path):
                wal.verify(path)  # reading does not need the writer
        promised = writer.kill()
        number = recovered_steps(path, plan, promised)
        plan.branch(max(number, 0))
    assert number > kills
    count(kills=kills)
