"""Fixtures for tests of ``wal.StateMachine``."""

from __future__ import annotations

from functools import partial

import pytest

from support.shops import local_shops, remote_shops, shops  # noqa: F401  # fixtures
from wal._machine import machine as state_machine
from wal._values.log import Log


@pytest.fixture
def small_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_machine, "Log", partial(Log, segment_bytes=4096))


@pytest.fixture
def unwatched(monkeypatch):
    """Turn off the watch for changes outside ``apply``, as in a service whose lines have all run for a while."""
    monkeypatch.setattr("wal._machine.watch.BUDGET_BYTES", 0)
    monkeypatch.setattr("wal._machine.watch.LINE_BUDGET_BYTES", 0)


@pytest.fixture(autouse=True)
def replays_take_no_time(monkeypatch):
    """On a busy machine, a test that expects no log record would otherwise get ``slow_replay``."""
    monkeypatch.setattr("wal._machine.slow_replays.perf_counter", lambda: 0.0)
