"""No command costs more than its job: each runs on a log and on one with ten times the segments."""

from collections import Counter

import pytest

import wal
from support.commands import run
from support.costs import measure
from support.logs import SMALL
from wal._cli.monitoring.monitor import Monitor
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
