"""A kill loop that needs no fork, and so runs on every platform. Nothing that was acknowledged may be lost."""

import random
import subprocess
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import wal

pytestmark = pytest.mark.proof

VICTIM = Path(__file__).with_name("victim.py")


def run_until_killed(role, path, name):
    """Return the complete lines that a process prints before it is killed at a random moment."""
    rng = random.Random(name)
    command = [sys.executable, VICTIM, role, path, name]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        output = "".join(process.stdout.readline() for _ in range(rng.randint(10, 50)))
        time.sleep(rng.uniform(0, 0.02))
        status = process.poll()
        process.kill()
        output += process.stdout.read()
        assert (process.stderr.read(), status) == ("", None)
    return [line for line in output.split("\n")[:-1] if line]


@pytest.fixture
def kill_loop(path, effort, count):
    """Run processes in these roles concurrently, restarting each one when it is killed. Return their lines by role."""
    rounds = effort(quick=1, full=12, deep=500)

    def repeat(slot, role):
        return role, [line for number in range(rounds) for line in run_until_killed(role, path, f"{slot}.{number}")]

    def run(*roles):
        reported = defaultdict(list)
        with ThreadPoolExecutor(len(roles)) as pool:
            for role, lines in pool.map(repeat, range(len(roles)), roles):
                reported[role] += lines
        assert len(reported[roles[0]]) >= 10 * rounds
        count(terminated_processes=rounds * len(roles))
        return reported

    return run


def test_saves_survive(path, kill_loop):
    wal.WAL.create(path).close()
    saved = kill_loop("save")["save"]
    log, _, state, entries = wal.read_wal(path)
    log.close()
    assert set(saved) <= {f"{entry.index} {entry.data.decode().strip()}" for entry in entries}
    assert state.committed == len(entries)


def test_every_value_of_two_writers_reaches_the_consumer(path, kill_loop):
    wal.open(path).close()
    wal.consumer(path, "reader").close()
    reported = kill_loop("append", "append", "consume")
    seen = set(reported["consume"])
    with wal.open(path) as log, wal.consumer(path, "reader") as consumer:
        while values := consumer.poll(timeout_s=0):
            seen |= {f"{index} {value.decode().strip()}" for index, value in values}
            consumer.commit(values[-1][0])
        assert sorted(int(line.split()[0]) for line in seen) == list(range(1, log.last_index + 1))
    assert set(reported["append"]) <= seen


def test_every_job_is_delivered(path, kill_loop):
    reported = kill_loop("put", "take")
    with wal.Queue(path, attempts=1000, retry_delay_s=0) as queue:
        for _ in range(len(queue)):
            with queue.take(60) as job:
                reported["take"].append(job.decode())
    assert set(reported["put"]) <= set(reported["take"])
