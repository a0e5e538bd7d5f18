"""``wal ls`` shows the last index of a ``WAL`` that was restored, copied or salvaged, before any program opens it."""

import time
from dataclasses import dataclass

import pytest

import wal
from support.commands import run
from support.formats import BOTH_FORMATS
from support.logs import untouched
from support.monitoring import listed
from support.replicas import replicator

pytestmark = BOTH_FORMATS


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    key: str = ""
    index: int = wal.NEXT


@dataclass
class Binary(wal.LogEntry):
    index: int = wal.NEXT

    def marshal(self):
        return self.index.to_bytes(8)

    @classmethod
    def unmarshal(cls, data):
        return cls(int.from_bytes(data))


ENDS = {
    "entries": lambda storage: None,
    "a hard state": lambda storage: storage.save(wal.CommitState(2), []),
    "an earlier snapshot": lambda storage: storage.save_snap(wal.SnapshotData(2)),
    "a snapshot of all": lambda storage: storage.save_snap(wal.SnapshotData(5)),
    "a snapshot beyond": lambda storage: storage.save_snap(wal.SnapshotData(9)),
    "a leader's snapshot": lambda storage: storage.save_snap(wal.SnapshotData(9), wal.CommitState(9)),
    "a replaced entry": lambda storage: storage.save(None, [Put(index=3)]),
    "a dropped end": lambda storage: storage.truncate_after(2),
    "a dropped start": lambda storage: storage.truncate_before(3),
    "a reset": lambda storage: storage.reset(20),
}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("end", ENDS)
def test_a_restore_to_a_time_shows_the_index_that_the_log_had(memory, end):
    storage, _ = wal.open_storage(memory / "log", registry=wal.RecordRegistry(entry=Put), replace=True)
    with storage, replicator(memory / "log", store := wal.stores.MemoryStore()) as running:
        storage.save(None, [Put() for _ in range(5)])
        ENDS[end](storage)
        running.sync()
        moment, expected = time.time(), storage.last_index
        while time.time() <= moment + 0.002:  # a restore point's time is rounded
            pass
        storage.save(None, [Put()])
    wal.restore(store, restored := memory / "restored", to_time=moment + 0.001)
    before = untouched(restored)
    code, status = listed(restored)
    assert (code, status["last_index"], untouched(restored)) == (0, expected, before)


@pytest.mark.parametrize("command", ["copy", "salvage"])
@pytest.mark.parametrize("count", [0, 3])
def test_a_copy_shows_its_index(memory, command, count):
    with wal.WAL.create(memory / "log") as log:
        log.save(None, [wal.Entry(wal.NEXT, b"row") for _ in range(count)])
    assert run(command, memory / "log", memory / "new")[0] == 0
    assert listed(memory / "new")[1]["last_index"] == count


def test_a_copy_shows_the_index_of_a_marker_that_a_truncation_repeats(memory):
    with wal.WAL.create(memory / "log", replace=True) as log:
        log.save(None, [wal.Entry(wal.NEXT, b"row") for _ in range(10)])
        log.truncate_before(3)
        log.save_snap(wal.SnapshotMarker(50))
        log.truncate_before(5)
    assert run("copy", memory / "log", memory / "new")[0] == 0
    assert listed(memory / "new")[1]["last_index"] == 50


def test_an_index_that_only_its_class_can_decode_is_not_guessed(memory, packed):
    with wal.WAL.create(memory / "log", registry=wal.RecordRegistry(entry=Binary)) as log:
        log.save(None, [Binary(), Binary()])
    assert run("copy", memory / "log", memory / "new")[0] == 0
    assert listed(memory / "new")[1]["last_index"] in (None, 2 if packed else None)
