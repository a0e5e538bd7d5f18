"""The benchmark of state machines still runs."""

import pytest

from benchmarks import machine


@pytest.mark.slow
def test_every_subject_is_measured(memory):
    rates, calls = machine.measure_all(memory, seconds=0, number=128).split("\n\n")
    assert len(rates.splitlines()[2:]) == 4

    syncs = {line.split(" | ")[0].strip("| "): float(line.split("|")[-2]) for line in calls.splitlines()[2:]}
    assert syncs["1 thread, records"] == syncs["1 task, values"] == 1
    assert syncs["64 tasks, records"] < 1
