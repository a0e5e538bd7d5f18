"""Fixtures for the tests of replication."""

from __future__ import annotations

import pytest

from support.replicas import Clock


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr("wal._backup.replica_writer.time", clock)
    monkeypatch.setattr("wal._engine.expiry.time", clock)
    monkeypatch.setattr("wal._log.local.shared_writer.time.time_ns", clock.time_ns)
    return clock


@pytest.fixture(params=[None, 5])
def most_pieces(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Pieces are merged only when a segment is complete, or after every few."""
    if request.param:
        monkeypatch.setattr("wal._backup.replica_writer.MAX_PIECES", request.param)
