"""What ``wal ls`` and ``wal metrics`` say about a log."""

import json
import time

import pytest

from support.commands import run


def listed(location):
    """Return the exit code of ``wal ls --json``, and its object for one log."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("wal._cli.commands.ls.MEASURED_S", 0)
        code, output = run("ls", "--json", location)
    return code, first_object(output)


def first_object(output):
    """Return the JSON at the start of a command's output, which complaints may follow."""
    return json.loads(output.splitlines()[0])


def scrape(collector, name):
    """Return the value of a metric of one log, or its values by ``state``."""
    samples = [sample for metric in collector.collect() for sample in metric.samples if sample.name == name]
    return {each.labels["state"]: each.value for each in samples} if name == "wal_jobs" else samples[0].value


class Later:
    """Moves the clock of this process forward. File times stay as they are."""

    def __init__(self, monkeypatch):
        self.seconds, now, now_ns = 0, time.time, time.time_ns
        monkeypatch.setattr(time, "time", lambda: now() + self.seconds)
        monkeypatch.setattr(time, "time_ns", lambda: now_ns() + self.seconds * 10**9)
