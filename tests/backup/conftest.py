"""Fixtures for the tests of replication."""

from __future__ import annotations

import pytest

from support.replicas import Clock


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr("wal._backup.replication.replica_writer.time", clock)
    monkeypatch.setattr("wal._values.expiry.time", clock)
    monkeypatch.setattr("wal._values.local.shared_writer.time.time_ns", clock.time_ns)
    return clock


@pytest.fixture(params=[None, 5])
def short_chains(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """A point lists all files rarely, or after every few."""
    if request.param:
        monkeypatch.setattr("wal._backup.replication.replica_writer.CHAIN_POINTS", request.param)
