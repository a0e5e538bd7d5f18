"""Options that come from a configuration file are never misread."""

import pytest

import wal.aio
from support.tasks import run
from wal.stores import MemoryStore


class Syncs(wal.Observer):
    count = 0

    def committed(self, commit):
        self.count += commit.sync_s > 0


def test_sync_none_is_durable(backend):
    syncs = Syncs()
    with wal.open(backend(), sync=None, observer=syncs) as log:
        log.append(b"")

    async def main():
        async with wal.aio.open(backend(), sync=None, observer=syncs) as log:
            await log.append(b"")

    run(main)
    assert syncs.count == 2


def test_keep_events_none_keeps_the_events():
    store = MemoryStore()
    with wal.StateMachine(store, lambda total, _: total + 1, 0, snapshot_every=1, keep_events=None) as machine:
        for _ in range(5):
            machine.update(b"")
    assert len(wal.open(store, "r")) == 5


@pytest.mark.parametrize("wrong", ["", "false", [], 0.5])
def test_a_flag_that_is_not_boolean_is_rejected(path, wrong):
    with pytest.raises(TypeError, match="sync must be True or False"):
        wal.open(path, sync=wrong)
    with pytest.raises(TypeError, match="missing_ok must be True or False"):
        wal.consumer(path, "a", missing_ok=wrong)
    with pytest.raises(TypeError, match="keep_events must be True or False"):
        wal.StateMachine(path, max, 0, keep_events=wrong)
    assert not path.exists()
