"""A log that this library has open is locked for etcd, and the other way around."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

import wal
from interop.gowal import LOCKED, GoError, GoWAL
from interop.test_exchange import REGISTRY, START, open_log, read
from wal._cli.monitoring.monitor import Monitor
from wal.etcd import Entry, HardState, Snapshot

SNAPSHOT = Snapshot(index=20, term=1)


def entries(first: int, last: int) -> list[Entry]:
    """Return entries, of which three fill a segment."""
    return [Entry(term=1, index=index, data=bytes(3000)) for index in range(first, last + 1)]


@pytest.fixture
def log_path(memory: Path) -> Path:
    """A closed log of several segments, with a snapshot."""
    log, _ = open_log(memory / "log")
    with log:
        for entry in entries(1, 40):
            log.save(HardState(term=1, commit=entry.index), [entry])
            if entry.index == SNAPSHOT.index:
                log.save_snap(SNAPSHOT)
    return memory / "log"


def is_locked_for_etcd(go: GoWAL, path: Path) -> bool:
    """Return whether etcd is refused, wherever it wants to start."""
    refusals = []
    for snapshot in (START, SNAPSHOT):
        try:
            go.open(path, snapshot)
            go.close()
        except GoError as error:
            refusals.append(str(error))
    assert refusals in ([], [LOCKED] * 2)
    return bool(refusals)


@pytest.mark.slow(everywhere=True)
@pytest.mark.linux("etcd uses OFD locks")
def test_etcd_cannot_open_a_log_that_is_open_here(go: GoWAL, log_path: Path) -> None:
    """From the first moment to the last: also while segments are added, released, and purged. Reading is possible."""
    for snapshot in (START, SNAPSHOT):
        log, _ = open_log(log_path, snapshot)
        with log:
            assert is_locked_for_etcd(go, log_path)
            for entry in entries(log.last_index + 1, log.last_index + 10):
                log.save(None, [entry])
                assert is_locked_for_etcd(go, log_path)
            assert go.read(log_path, SNAPSHOT) == read(log_path, SNAPSHOT)
        assert not is_locked_for_etcd(go, log_path)
    log, _ = open_log(log_path, SNAPSHOT)
    with log:
        log.release(SNAPSHOT)
        assert is_locked_for_etcd(go, log_path)
        assert wal.purge(log_path, SNAPSHOT, registry=REGISTRY)
        with pytest.raises(GoError, match=LOCKED):
            go.open(log_path, SNAPSHOT)


@pytest.mark.slow(everywhere=True)
@pytest.mark.linux("etcd uses OFD locks")
def test_a_log_that_etcd_has_open_is_locked_here(go: GoWAL, log_path: Path) -> None:
    """Nothing is changed or purged, and etcd continues undisturbed."""
    openings: list[Callable[[], object]] = [
        lambda: wal.read_wal(log_path, registry=REGISTRY),
        lambda: wal.read_wal(log_path, SNAPSHOT, registry=REGISTRY),
        lambda: wal.repair(log_path),
    ]
    for snapshot in (START, SNAPSHOT):
        last = go.open(log_path, snapshot).entries[-1].index
        for entry in entries(last + 1, last + 10):
            go.save(None, [entry])
            for opening in openings:
                with pytest.raises(wal.WALLockedError):
                    opening()
        if snapshot == START:
            assert wal.purge(log_path, SNAPSHOT, registry=REGISTRY) == []
        assert read(log_path, SNAPSHOT).entries[-1].index == last + 10
        go.close()
    log, found = open_log(log_path)
    log.close()
    assert [entry.index for entry in found.entries] == list(range(1, 61))


@pytest.mark.slow(everywhere=True)
def test_a_kill_unlocks_the_log(go: GoWAL, log_path: Path) -> None:
    """The lock of an etcd that was killed is gone at once."""
    go.open(log_path)
    go.kill()
    log, found = open_log(log_path)
    log.close()
    assert len(found.entries) == 40


@pytest.mark.slow
@pytest.mark.linux("etcd uses OFD locks")
def test_ls_shows_no_old_index_during_or_after_a_turn_of_etcd(go: GoWAL, log_path: Path) -> None:
    def last_index() -> int | None:
        [status] = Monitor([log_path]).measure(0, 1)
        return status.last_index

    go.open(log_path, START)
    assert last_index() == 40
    go.save(HardState(term=1, commit=41), entries(41, 41))
    assert last_index() is None
    go.close()
    assert last_index() is None
