"""A forked child of a service must not keep the endurance test from ending."""

import os
import signal
import subprocess
import sys

import pytest

from endurance.boards import DRAINING
from support.waiting import wait_until

pytestmark = pytest.mark.linux("the endurance test reads /proc")

FORKING = """
import os, signal, sys
if pid := os.fork():
    print(pid, flush=True)
    os.waitpid(pid, 0)
else:
    exec(sys.argv[1])
"""


@pytest.fixture
def group_that_forks(tmp_path):
    """Return a function that starts a group. Its only service waits for a child, which runs the given code."""
    groups = pytest.importorskip("endurance.groups")
    group = groups.Group("queue", "store", 0, 1, tmp_path, tmp_path)
    group.boards.clocks.phase = DRAINING  # so that nothing is stopped or killed by chance
    [process] = group.running = group.processes
    services = []

    def start(code):
        service = subprocess.Popen([sys.executable, "-c", FORKING, code], stdout=subprocess.PIPE, process_group=0)
        services.append(service)
        process.pid, process.board.forked_pid = service.pid, int(service.stdout.readline())
        return group

    yield start
    for service in services:
        with service:
            os.killpg(service.pid, signal.SIGKILL)


def watch_until(group, condition):
    def tick():
        group.tick()
        group.disturb(are_all_mortal=False)
        return condition()

    wait_until(tick)


def test_a_child_that_has_missed_its_sigcont_is_continued(group_that_forks):
    group = group_that_forks("signal.raise_signal(signal.SIGSTOP)")
    [process] = group.processes
    watch_until(group, process.has_exited)
    assert process.thread_states() == {"Z"}


def test_an_endless_loop_in_a_child_runs_the_fair_clock(group_that_forks):
    group = group_that_forks("while True: pass")
    clocks = group.boards.clocks
    watch_until(group, lambda: clocks.fair_s - clocks.idle_s > 0.2)
    assert "R" in group.processes[0].thread_states()
