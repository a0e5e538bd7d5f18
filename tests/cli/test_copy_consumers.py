"""``wal copy`` takes the consumers of a log to a store and back."""

import pytest

import wal
from support.commands import run
from wal._backup.copy_to_store import UploadWriter
from wal._cli.exits import Exit
from wal._values.local.position import committed_positions


def fill(location, positions):
    with wal.open(location) as log:
        log.extend([b"value"] * 5)
    for name, position in positions.items():
        wal.consumer(location, name, start=position + 1).close()


def test_consumers_come_back_from_a_store(memory):
    positions = {"new": 0, "billing": 2, "Billing": 3, "nul": 5}
    fill(url := (memory / "store").as_uri(), positions | {"removed": 1})
    wal.remove_consumer(url, "removed")
    with wal.consumer(url, "billing") as running:
        assert run("copy", url, memory / "copy")[0] == Exit.OK
        running.commit(running.poll()[-1][0])  # it was not fenced
    assert committed_positions(memory / "copy") == positions
    for name, position in positions.items():
        with wal.consumer(memory / "copy", name, start="newest") as consumer:
            assert [index for index, _ in consumer.poll(timeout_s=0)] == list(range(position + 1, 6))


@pytest.mark.parametrize("position", [0, 3])
def test_a_repeated_copy_drops_a_removed_consumer_and_keeps_a_waiting_one(memory, monkeypatch, position):
    def interrupt(*_):
        raise KeyboardInterrupt

    fill(path := memory / "log", {"kept": 2, "removed": position})
    with wal.consumer(url := (memory / "store").as_uri(), "waiting", missing_ok=True) as waiting:
        with monkeypatch.context() as patch:
            patch.setattr(UploadWriter, "finish", interrupt)
            assert run("copy", path, url)[0] == 130
        wal.remove_consumer(path, "removed")
        assert run("copy", path, url)[0] == Exit.OK
        waiting.commit(waiting.poll(1)[-1][0])
    assert run("copy", url, memory / "back")[0] == Exit.OK
    assert committed_positions(memory / "back") == {"kept": 2, "waiting": 1}
