"""The benchmark of state machines still runs, and its subjects do the same work."""

import pytest

from benchmarks import machine, refusals


def cells(table):
    return [line.strip("| ").split(" | ") for line in table.splitlines()[2:]]


@pytest.mark.slow
def test_every_subject_is_measured(memory):
    tables = machine.measure_all(memory, seconds=0, number=256)

    assert len(cells(tables["by hand"])) == 4
    syncs = {row[0]: float(row[-1]) for row in cells(tables["calls"])}
    assert syncs["1 thread, records"] == syncs["1 task, values"] == 1
    assert syncs["64 tasks, records"] < 1


@pytest.mark.slow
def test_each_kind_of_refusal_is_measured(memory):
    [row] = cells(refusals.table(memory, sizes=[10], rounds=1))
    assert row[0] == "10 dataclasses" and len(row) == 4
