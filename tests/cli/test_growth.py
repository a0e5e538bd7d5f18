"""No command costs more than its job: each runs on a log and on one with ten times the segments."""

import json
import random
from collections import Counter
from functools import partial

import pytest

import wal
from support.commands import run
from support.costs import measure
from support.logs import SMALL
from wal._cli.monitoring.monitor import Monitor
from wal._cli.rows import open_rows
from wal._cli.rows.remote import RemoteRows
from wal._disk import processes

pytestmark = pytest.mark.proof


def build(root, count):
    with wal.Log(root / "log", None, sync=False, segment_bytes=SMALL) as log:
        for _ in range(count):
            log.extend([bytes(20_000)] * 4)
    storage, _ = wal.open_storage(root / "wal", sync=False, segment_bytes=SMALL)
    with storage:
        for index in range(1, count + 1):
            storage.save(None, [wal.Entry(index, bytes(80_000))])


@pytest.mark.parametrize(
    ("command", "growth"),
    [
        ("dump log --to 3", 1.5),
        ("dump log --from 9 --to 10", 3),
        ("dump log --last 3", 1.5),
        ("dump wal --last 3", 1.5),
        ("ls log wal", 1.5),
        ("verify log wal", 12),
        ("repair log wal", 12),
        ("copy log new", 12),
        ("salvage log new", 12),
        ("salvage wal new", 12),
    ],
)
def test_commands_read_what_they_need_in_constant_memory(memory, monkeypatch, command, growth):
    monkeypatch.setattr("wal._cli.commands.ls.MEASURED_S", 0)
    run("--version")  # imports must not count

    def cost(count):
        root = memory / str(count)
        build(root, count)
        arguments = [root / word if word in ("log", "wal", "new") else word for word in command.split()]
        codes = []
        found = measure(lambda: codes.append(run(*arguments)[0]))
        assert codes == [0]
        return found

    small, large = cost(5), cost(50)
    assert large["bytes"] <= growth * small["bytes"]
    assert large["names"] <= 12 * small["names"]
    assert large["descriptors"] <= small["descriptors"] + 20  # a writer locks its newest segments
    assert large["memory"] <= small["memory"] + 1_000_000


def test_replication_and_restore_are_linear(memory):
    def costs(count):
        root = memory / str(count)
        build(root, count)
        url = (root / "replica").as_uri()
        return measure(lambda: wal.Replicator(root / "log", url).close()), measure(
            lambda: wal.restore(url, root / "new")
        )

    for small, large in zip(costs(5), costs(50), strict=True):
        assert 0 < large["bytes"] <= 12 * small["bytes"]
        assert 0 < large["names"] <= 12 * small["names"]


def test_the_lock_table_is_read_once_for_all_logs(memory, monkeypatch):
    for number in range(10):
        wal.Queue(memory / str(number)).close()
    reads, read = Counter(), processes._read
    monkeypatch.setattr(processes, "_read", lambda name: reads.update([name]) or read(name))
    assert len(Monitor([memory]).measure(0, 2)) == 10
    assert reads["locks"] == 2


@pytest.mark.parametrize("scheme", ["", "file"])
def test_follow_does_not_hold_a_backlog_in_memory(memory, scheme):
    location, indexes = memory.as_uri() if scheme else str(memory), []
    with wal.open(location) as log:
        follower = open_rows(location).follow(0)
        assert next(follower) == []
        for _ in range(100):
            log.append(bytes(100_000))
        cost = measure(lambda: indexes.extend(row.log_index for _ in range(100) for row in next(follower)))
    assert indexes == list(range(1, 101))
    assert cost["memory"] < 4_000_000


def test_follow_decodes_only_the_entries_that_it_shows(memory):
    with wal.WAL.create(memory, packed=True) as log:
        for first in range(1, 20_000, 200):
            log.save_entry(map(wal.Entry, range(first, first + 200)))
    assert measure(lambda: next(open_rows(str(memory)).follow(3)))["calls"] < 10_000


def test_follow_starts_with_the_last_rows_across_segments(memory, packed):
    build(memory, 3)
    for name in "log", "wal":
        log = open_rows(str(memory / name))
        rows = list(log.read())
        for count in range(1, len(rows) + 2):
            assert next(log.follow(count)) == rows[-count:]


def test_the_end_of_a_remote_log_takes_few_requests(memory):
    def requests(count):
        urls = [(memory / f"{name}{count}").as_uri() for name in ("log", "storage")]
        with wal.open(urls[0]) as log, wal.open_storage(urls[1])[0] as storage:
            for index in range(1, count + 1):
                log.append(b"")
                storage.save_entry([wal.Entry(index)])
        uses = [lambda log: log.status(), lambda log: log.newest(3), lambda log: next(log.follow(0))]
        return [measure(partial(use, open_rows(url)))["requests"] for url in urls for use in uses]

    for small, large in zip(requests(10), requests(100), strict=True):
        assert 0 < large <= small + 5


def test_the_last_rows_of_a_remote_storage_match_a_full_scan(memory):
    url = memory.as_uri()
    for change in (
        lambda storage: None,
        lambda storage: storage.save(wal.CommitState(3), map(wal.Entry, range(1, 4))),
        lambda storage: storage.save_entry(map(wal.Entry, range(4, 9))),
        lambda storage: storage.save_snap(wal.SnapshotData(3)),
        lambda storage: storage.release(wal.SnapshotData(3)),
        lambda storage: storage.truncate_after(7),
        lambda storage: storage.truncate_before(6),
        lambda storage: storage.reset(20),
    ):
        with wal.open_storage(url)[0] as storage:
            follower = open_rows(url).follow(0)
            assert next(follower) == []
            before = list(open_rows(url).read())
            change(storage)
        log = open_rows(url)
        rows = list(log.read())
        assert list(next(follower)) == [row for row in rows if row not in before]
        for count in range(1, len(rows) + 3):
            assert log.newest(count) == next(log.follow(count)) == rows[-count:]


@pytest.mark.parametrize("saves_state", [False, True])
def test_dump_from_seeks_in_a_remote_storage(memory, saves_state):
    url, outputs = memory.as_uri(), []
    with wal.open_storage(url)[0] as storage:
        for index in range(1, 1001):
            storage.save_entry([wal.Entry(index)])
            if saves_state:
                storage.save(wal.CommitState(index), [])
    for first, expected in (999, [999, 1000]), (5000, []):
        cost = measure(lambda first=first: outputs.append(run("dump", url, "--from", first, "--json")[1]))
        assert [json.loads(line)["index"] for line in outputs.pop().splitlines()] == expected
        assert cost["requests"] < (200 if saves_state else 35)


@pytest.mark.parametrize("seed", range(2))
def test_seeking_in_a_remote_storage_loses_no_history(memory, monkeypatch, seed):
    monkeypatch.setattr("wal._cli.rows.remote._SEARCH_REQUESTS", 0)
    url, choose, last, covered = memory.as_uri(), random.Random(seed), 0, 0
    for change in "none", "snapshot", "truncate", "reset", "restart":
        with wal.open_storage(url, replace=True)[0] as storage:
            if change == "reset":
                covered = last = last + 20
                storage.reset(last + 1)
            elif change == "truncate":
                covered = (covered + last) // 2
                storage.truncate_before(covered + 1)
            elif change != "none":
                covered = last + 20 if change == "restart" else last // 2
                last = max(last, covered)
                storage.save_state(wal.CommitState(covered))
                storage.save_snap(wal.SnapshotData(covered))
            for _ in range(15):
                if choose.random() < 0.2:
                    last = max(last - choose.randrange(10), covered)
                    if choose.random() < 0.5:
                        storage.truncate_after(last)
                first, last = last + 1, last + choose.randint(1, 4)
                storage.save(choose.choice([None, wal.CommitState(covered)]), map(wal.Entry, range(first, last + 1)))
        commands = [("dump", url, "--json", "--from", first) for first in range(max(covered - 1, 1), last + 10, 3)]
        found = [run(*command) for command in commands]
        with monkeypatch.context() as patch:
            patch.setattr(RemoteRows, "_seek_entry", lambda *_: None)
            assert found == [run(*command) for command in commands]
        assert {code for code, _ in found} == {0}


def test_the_last_values_are_found_without_reading_their_segment(memory):
    with wal.open(memory) as log:
        for _ in range(3000):
            log.append(bytes(1000))
    rows = list(open_rows(str(memory)).read())
    assert measure(lambda: run("dump", memory, "--last", "1"))["bytes"] < 200_000
    for count in 0, 1:
        assert measure(lambda count=count: next(open_rows(str(memory)).follow(count)))["bytes"] < 200_000
    for count in 1, 100, 2000, 4000:
        assert open_rows(str(memory)).newest(count) == next(open_rows(str(memory)).follow(count)) == rows[-count:]
    follower = open_rows(str(memory)).follow(0)
    assert next(follower) == []
    with wal.open(memory) as log:
        log.append(b"new")
        assert [row.data for row in next(follower)] == [b"new"]


def test_jobs_reads_a_queue_once_and_does_not_hold_its_backlog(memory):
    with wal.Queue(memory) as queue:
        for _ in range(80):
            queue.put(*[bytes(10_000)] * 10)
    assert run("jobs", memory)[0] == 0
    cost = measure(lambda: run("jobs", memory))
    assert cost["bytes"] < 1.6 * 8_000_000
    assert cost["memory"] < 4_000_000
