"""The permissions that the manual lists are sufficient and necessary, on a server that enforces them."""

import re
from functools import partial
from pathlib import Path

import pytest

import wal
from support.backends import running
from support.servers import MinIO

pytestmark = pytest.mark.server

MANUAL = Path(__file__).parents[2] / "docs" / "remote.md"
READ, WRITE, FREE = (
    set(re.findall(r"s3:\w+", row)) for row in MANUAL.read_text("utf-8").splitlines() if re.match(r"\|.*`s3:[A-Z]", row)
)


@pytest.fixture(scope="module")
def minio():
    yield from running(MinIO)


@pytest.fixture
def store(minio, request):
    return partial(minio.store, re.sub(r"\W", "-", request.node.name))


def test_a_writer_a_consumer_and_a_reader(store):
    with wal.open(store(WRITE)) as log, wal.consumer(store(WRITE), "shipper") as consumer:
        log.append(b"a book")
        assert consumer.poll(timeout_s=10) == [(1, b"a book")]
        consumer.commit(1)
    wal.remove_consumer(store(WRITE), "shipper")
    with wal.open(store(READ), "r") as reader:
        assert list(reader) == [(1, b"a book")]


def test_no_listed_permission_can_be_left_out(store):
    wal.open(store(WRITE)).close()
    for actions, mode in (READ, "r"), (WRITE, "a"):
        for action in actions:
            with pytest.raises(wal.StoreRefusedError, match="AccessDenied"):
                wal.open(store(actions - {action}), mode)


def test_only_trimming_needs_permission_to_delete(store):
    with wal.open(store(WRITE)) as log:
        log.append(b"a book")
        with pytest.raises(wal.StoreRefusedError, match="AccessDenied"):
            log.trim(2)
        assert log.append(b"a lamp") == 2
    assert list(store(READ).series("log").numbers()) == [1, 2, 3, 4]
    with wal.open(store(FREE)) as log:
        assert log.trim(3) == 3
    assert list(store(READ).series("log").numbers()) == [1, 5, 6]  # the fences, and the last object


def test_only_releasing_needs_permission_to_delete(store):
    with wal.open_storage(store(WRITE))[0] as storage:
        for index in 1, 2:
            storage.save(wal.CommitState(index), [wal.Entry(index)])
            storage.save_snap(snapshot := wal.SnapshotData(index, b"state"))
        with pytest.raises(wal.StoreRefusedError, match="AccessDenied"):
            storage.release(snapshot)
        storage.save(None, [wal.Entry(3)])
    with wal.open_storage(store(FREE))[0] as storage:
        storage.release(snapshot)
    assert wal.open_reader(store(READ)).read_all().entries[-1] == wal.Entry(3)


@pytest.mark.parametrize("actions", [WRITE, FREE], ids=["write", "free"])
def test_a_replicator_and_a_restore(store, tmp_path, actions, caplog):
    values = [b"%1000d" % number for number in range(12)]
    with wal.Log(tmp_path / "log", None, segment_bytes=2000) as log:
        for some in values[:6], values[6:]:
            with wal.Replicator(log.path, store(actions), keep_s=0) as replicator:
                for value in some:
                    log.trim(log.append(value) - 2)
                    replicator.sync()
        kept = list(log)
    wal.restore(store(READ), tmp_path / "restored")
    with wal.open(tmp_path / "restored", "r") as restored:
        assert list(restored)[-len(kept) :] == kept
    assert actions == WRITE or not caplog.records
