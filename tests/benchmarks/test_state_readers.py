"""The benchmark of readers still runs, and its subjects do the same work."""

import pytest

from benchmarks import state_readers
from benchmarks.state_readers import ACCOUNTS, IDLE, MACHINES, OWNER, ROWS, SUBJECTS


@pytest.mark.parametrize("name", SUBJECTS)
def test_each_subject_reads_what_its_owner_has_paid(memory, name):
    with SUBJECTS[name].owning(memory / name) as pay, SUBJECTS[name].reading(memory / name) as read:
        for cents in 1, 2:
            pay("ada")
            assert read("ada") == cents


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")  # the threads are those of pytest
@pytest.mark.linux("pins processes to cores")
def test_every_row_is_measured(memory, monkeypatch):
    few = {"ACCOUNTS": ACCOUNTS[:5], "REPLAYED": 5, "DEFAULT_EVENTS": 20, "WINDOW_S": 0.001, "DELAY_S": 0}
    for name, value in few.items():
        monkeypatch.setattr(state_readers, name, value)
    monkeypatch.setattr("wal._machine.snapshots.DEFAULT_EVENTS", 20)
    figures = state_readers.measure(memory, rounds=1)

    assert set(figures) == {(row, name) for row in ROWS for name in MACHINES} | {(IDLE, "sqlite3"), (OWNER, "sqlite3")}
    assert min(figures.values()) > 0
