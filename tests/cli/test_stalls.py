"""``wal ls`` and ``wal metrics`` tell a stalled queue or consumer from a quiet one, and notice a replaced queue."""

import os
import shutil
import time
from contextlib import suppress

import pytest

import wal
from support.commands import process_label
from support.costs import measure
from support.monitoring import Later, listed, scrape
from support.queues import fail, take
from wal._cli.commands.metrics import Collector
from wal._cli.exits import Exit


@pytest.fixture
def later(monkeypatch):
    return Later(monkeypatch)


def problems(path):
    code, status = listed(path)
    found = [finding["problem"] for finding in status["findings"]]
    assert (code, scrape(Collector([path]), "wal_problems")) == (Exit.FOUND if found else Exit.OK, len(found))
    return found


def test_a_worker_that_has_ended_is_reported_after_a_minute(path, later):
    with wal.Queue(path) as queue:
        queue.put(b"bad")
        fail(queue, ValueError("this ends the thread"))
        queue.put(*[b"job"] * 49)
        later.seconds = 30
        assert problems(path) == []
        later.seconds = 7200
        assert problems(path) == ["50 jobs waiting, and the worker has taken none for 2 h."]
        status = listed(path)[1]
        assert process_label(os.getpid()) in status["findings"][0]["next_step"]
        assert status["queue"]["waiting_s"] < time.time() - 7000
        with queue.take():
            assert problems(path) == []
    assert problems(path) == ["49 jobs waiting, and no worker is running."]


def test_an_idle_worker_is_not_blamed_for_a_job_that_has_just_come(path, later):
    with wal.Queue(path) as queue:
        queue.put(b"job")
        take(queue)
        later.seconds = 3600
        assert problems(path) == []
        queue.put(b"new")
        assert problems(path) == []
        later.seconds += 61
        queue.put(b"newer")
        assert len(problems(path)) == 1


def test_a_long_job_with_a_backlog_is_no_stall(path, later):
    with wal.Queue(path) as queue:
        queue.put(b"long", b"next")
        with queue.take():
            later.seconds = 3600
            assert problems(path) == []


def test_a_long_retry_delay_is_no_stall(path, later):
    with wal.Queue(path, retry_delay_s=86_400) as queue:
        queue.put(b"bad")
        fail(queue, ConnectionError("closed today"))
        later.seconds = 3600
        assert problems(path) == []
        queue.put(b"new")
        assert problems(path) == []


def test_a_running_consumer_is_judged_by_the_age_of_its_next_value(path, later):
    with wal.open(path) as log, wal.consumer(path, "refunds"):
        later.seconds = 3600
        log.append(b"first")
        assert problems(path) == []
        later.seconds += 61
        log.append(b"second")
        assert problems(path) == ["Consumer refunds is 2 values behind. Its last commit was 1 h ago."]


def test_a_stopped_consumer_is_reported_although_its_next_value_is_new(path, later):
    with wal.open(path) as log:
        wal.consumer(path, "refunds").close()
        later.seconds = 3600
        log.append(b"first")
        assert "it is not running" in problems(path)[0]


def fill(path, waiting, failed=0):
    with wal.Queue(path, attempts=1) as queue:
        queue.put(*[b"job"] * (failed + waiting))
        for _ in range(failed):
            fail(queue, KeyError("no such customer"))
    return {"waiting": waiting, "in_progress": 0, "failed": failed}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("old", [0, 2, 3, 4, 3000, "a value log"])
def test_a_queue_that_was_created_again_is_counted_anew(path, old):
    if old == "a value log":
        wal.open(path).close()
    else:
        fill(path, old)
    collector = Collector([path])
    assert scrape(collector, "wal_problems") in (0, 1)
    shutil.rmtree(path)
    expected = fill(path, 1, failed=1)
    assert scrape(collector, "wal_jobs") == expected


@pytest.mark.parametrize("more", [0, 1, 20])
def test_a_restored_queue_is_counted_anew(path, more):
    fill(path, 2, failed=1)
    wal.Replicator(path, url := path.with_name("replica").as_uri()).close()
    with wal.Queue(path) as queue:
        queue.discard(1)
    collector = Collector([path])
    assert scrape(collector, "wal_jobs") == {"waiting": 2, "in_progress": 0, "failed": 0}
    shutil.rmtree(path)
    wal.restore(url, path, take_over=True)
    if more:
        fill(path, more)
    assert scrape(collector, "wal_jobs") == {"waiting": 2 + more, "in_progress": 0, "failed": 1}


def test_a_later_scrape_does_not_read_a_stalled_queue_again(path, later):
    with wal.Queue(path) as queue:
        with suppress(TimeoutError):
            take(queue, 0)
        for _ in range(300):
            queue.put(bytes(40_000))
        later.seconds, collector = 3600, Collector([path])
        assert measure(collector.collect)["bytes"] > 12_000_000
        queue.put(b"job")
        assert measure(collector.collect)["bytes"] < 4_000_000
        assert (scrape(collector, "wal_jobs")["waiting"], scrape(collector, "wal_problems")) == (301, 1)
