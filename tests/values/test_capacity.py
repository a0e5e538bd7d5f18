"""A log with a size limit that retains unconsumed values, on every backend."""

from __future__ import annotations

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import wal
from support.logs import HANG
from support.waiting import wait_until
from wal._segments.directory.kinds import value_before
from wal._values.capacity import Capacity
from wal._values.local.backend import LocalValueBackend


def test_values_that_fill_the_log_are_saved_even_if_nobody_waits_for_them(backend) -> None:
    """Otherwise, no consumer can make room."""
    keep = wal.Keep(consumed=True, bytes=1_000_000)
    with wal.open(backend(), keep=keep) as log, wal.consumer(backend(), "shipper") as shipper:
        submitted = 0
        with pytest.raises(wal.LogFullError, match="consumer 'shipper' still needs"):
            while True:
                log.submit([bytes(100_000)])
                submitted += 1
        assert len(shipper.poll(timeout_s=0)) == submitted > 5
        shipper.commit(submitted)
        time.sleep(0.06)  # a store is not asked again at once
        assert log.submit([bytes(100_000)]).wait().start == submitted + 1


def test_values_that_never_fit_into_the_log_are_rejected_at_once(backend) -> None:
    with wal.open(backend(), keep=wal.Keep(consumed=True, bytes=1_000_000, wait_s=None)) as log:
        with pytest.raises(wal.EntryTooLargeError, match=r"75% of the log's limit \(1,000,000 bytes\); split them"):
            log.append(bytes(750_000))
        assert log.append(bytes(740_000)) == 1


@pytest.mark.slow
def test_a_full_log_can_wait_for_its_consumers(backend, caplog: pytest.LogCaptureFixture) -> None:
    keep = wal.Keep(consumed=True, bytes=1_000_000, wait_s=None)
    with wal.open(backend(), keep=keep) as log, wal.consumer(backend(), "shipper") as shipper:

        def ship() -> None:
            while not caplog.messages:
                time.sleep(0.001)
            while shipper.position < 500:
                shipper.commit(shipper.poll(timeout_s=None)[-1][0])

        thread = threading.Thread(target=ship)
        thread.start()
        for _ in range(500):
            log.append(bytes(5000))
        thread.join()
    (warning,) = caplog.messages  # although it has waited several times
    assert "append waits: the log is full (1,000,000 bytes), and consumer 'shipper' still needs" in warning


@pytest.mark.parametrize("wait_s", [0, None])
def test_another_writer_may_remove_segments_while_a_full_log_is_explained(tmp_path, monkeypatch, wait_s) -> None:
    removed = []

    def remove_and_read(fs, path, name):
        if len(removed) < 2:
            other.trim(other.first_index + 2)
            removed.append(path / str(name))
        return value_before(fs, path, name)

    keep = wal.Keep(consumed=True, bytes=1_000_000, wait_s=wait_s)
    with wal.open(tmp_path, keep=keep) as log, wal.open(tmp_path) as other:
        for _ in range(5):
            log.append(bytes(150_000))
        monkeypatch.setattr("wal._values.local.backend.value_before", remove_and_read)
        if wait_s == 0:
            with pytest.raises(wal.LogFullError, match="it has no consumer"):
                log.append(bytes(300_000))
        assert log.append(bytes(300_000)) == 6
        assert [path.exists() for path in removed] == [False, False]
        assert list(log.read()) == [(5, bytes(150_000)), (6, bytes(300_000))]


def test_an_append_blocks_until_a_commit_or_a_close(backend) -> None:
    with (
        wal.open(backend(), keep=wal.Keep(consumed=True, bytes=1_000_000, wait_s=60)) as log,
        ThreadPoolExecutor(1) as pool,
    ):
        log.append(bytes(600_000))
        appending = pool.submit(log.append, bytes(600_000))
        time.sleep(0.05)
        assert not appending.done()
        with wal.consumer(backend(), "slow") as events:
            events.commit(events.poll()[-1][0])
        assert appending.result() == 2
        appending = pool.submit(log.append, bytes(600_000))
        time.sleep(0.05)
        log.close()
        with pytest.raises(wal.WALClosedError):
            appending.result()


def test_one_thread_checks_the_limit_for_all(path, monkeypatch):
    """Each check lists the directory and reads the consumers, and all appends wait for it."""
    threads, checks, take_credit, reclaim = set(), [], Capacity._take_credit, LocalValueBackend.reclaim

    def note_thread(*arguments):
        has_credit = take_credit(*arguments)
        threads.add(threading.get_ident())
        return has_credit

    def check(*arguments):
        checks.append(threading.get_ident())
        wait_until(lambda: len(threads) == 8, pause_s=0.001)
        return reclaim(*arguments)

    monkeypatch.setattr(Capacity, "_take_credit", note_thread)
    monkeypatch.setattr(LocalValueBackend, "reclaim", check)
    with wal.open(path, keep=wal.Keep(consumed=True, bytes=1_000_000)) as log, ThreadPoolExecutor(8) as pool:
        assert sorted(pool.map(log.append, [b"value"] * 8)) == list(range(1, 9))
    assert len(checks) == 1


def test_an_observer_that_appends_does_not_wait_for_the_thread_that_checks_the_limit(path):
    """That thread is waiting for the leader, which has called the observer."""
    large, appending, errors = bytes(20_000), [], []

    class Appending(wal.Observer):
        def committed(self, commit):
            if not appending:
                appending.append(pool.submit(log.append, large))
                wait_until(lambda: len(log._commits._leaders) == 2, pause_s=0.001)
                try:
                    log.append(large)
                except RuntimeError as error:
                    errors.append(str(error))

    keep = wal.Keep(consumed=True, bytes=1_000_000)
    with wal.open(path, keep=keep, observer=Appending()) as log, ThreadPoolExecutor(2) as pool:
        assert pool.submit(log.append, b"value").result(HANG) == 1
        assert appending[0].result(HANG) == 2
    assert len(errors) == 1 and "in the middle of another call" in errors[0]


def test_what_to_keep_is_checked_before_anything_is_written(path: Path) -> None:
    wrong: list[tuple[dict[str, Any], str]] = [
        ({"bytes": "100MB"}, r"bytes must be a number, such as bytes=100_000_000, not '100MB'"),
        ({"bytes": 100}, "at least 1,000,000"),
        ({"seconds": -1}, "seconds must be 0 or greater"),
        ({"consumed": True, "seconds": 1}, "cannot be combined with seconds"),
        ({"wait_s": 1}, "needs a limit"),
        ({"wait_s": None}, "needs a limit"),
    ]
    for options, message in wrong:
        with pytest.raises((TypeError, ValueError), match=message):
            wal.Keep(**options)
    with pytest.raises(TypeError, match=r"keep must be a wal\.Keep, such as wal\.Keep\(bytes=100_000_000\), not 100"):
        wal.open(path, keep=100)
    assert not path.exists()
