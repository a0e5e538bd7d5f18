"""An application and its replicator are killed at random, against real servers. No completed sync is ever lost."""

import hashlib
import os
import random
import shutil
import subprocess
import sys
import time

import pytest

import wal
from support.logs import HANG
from wal._backup.replication import replica_writer
from wal._backup.replication.replica import Replica
from wal._backup.replication.uploads import Uploads
from wal.stores import DirectoryStore, ObjectStore, PostgresStore


def connect(kind, address, name):
    if kind == "s3":
        config = {"endpoint": address, "access_key_id": "key", "secret_access_key": "secret", "region": "us-east-1"}
        return ObjectStore(f"s3://bucket/{name}", config=config)
    return PostgresStore(address, name) if kind == "postgres" else DirectoryStore(address)


def fold(state, entries):
    for entry in entries:
        state = hashlib.sha256(state + entry.data).digest()
    return state


def entry_at(index):
    return wal.Entry(index, random.Random(index).randbytes(1000))


def slow_down():
    """Make snapshots and backlogs take many blobs, and snapshots many points. Print a line for each resumed file."""

    def upload(uploads, chunks, numbers, name="", offset=0):
        paced = (time.sleep(0.02 * name.endswith(".snap")) or chunk for chunk in chunks)
        left = uploads.left_of([name])
        blobs = fast(uploads, paced, numbers, name, offset)
        if any(blob[0] in left for blob in blobs):
            os.write(1, b"resumed\n")
        return blobs

    replica_writer.BLOB_BYTES, fast, Uploads.upload = 3000, Uploads.upload, upload


def work(path, pace, *store):
    """Append, snapshot and compact until killed. Print the last index after each sync."""
    if is_slow := pace == "slow":
        slow_down()
    storage, found = wal.open_storage(path, segment_bytes=8192)
    state = fold(found.snapshot.data if found.snapshot else b"", found.entries)
    replicator = wal.Replicator(path, connect(*store), interval_s=0.01, keep_s=2)
    while True:
        index = storage.last_index + 1
        storage.save(wal.CommitState(index), [entry := entry_at(index)])
        state = fold(state, [entry])
        if not index % 13:
            storage.save_snap(snapshot := wal.SnapshotData(index, state, state * 600 * is_slow))
            storage.release(snapshot)
            if not is_slow or not index % 5:  # then the point has to wait
                storage.truncate_before(index + 1)
        if not index % 20:
            replicator.sync()
            os.write(1, b"%d\n" % index)
        time.sleep(0.005 * is_slow)


@pytest.mark.proof
@pytest.mark.parametrize("pace", ["fast", "slow"])
@pytest.mark.parametrize("kind", ["directory", "s3", "postgres"])
def test_a_killed_replicator_loses_no_completed_sync(request, memory, kind, pace, effort, count):
    server = None if kind == "directory" else request.getfixturevalue(kind)
    address = f"http://127.0.0.1:{server.port}" if kind == "s3" else server.url if server else str(memory / "store")
    location, chance = (kind, address, f"killed-{pace}"), random.Random(0)
    path, restored, states = memory / "log", memory / "restored", [b""]
    for _ in range(effort(quick=3 if pace == "slow" else 1, full=20, deep=200)):
        program = f"import sys; sys.path[:0] = {sys.path!r}; from {__name__} import work; work(*sys.argv[1:])"
        with subprocess.Popen([sys.executable, "-c", program, path, pace, *location], stdout=subprocess.PIPE) as child:
            try:
                said = [child.stdout.readline().strip()]
                while said[-1] == b"resumed":
                    said.append(child.stdout.readline().strip())
                time.sleep(chance.random() * 0.3)  # not a wait, but where the kill strikes
                assert child.poll() is None
            finally:
                child.kill()
            said += child.stdout.read().split()
            synced = max(map(int, filter(bytes.isdigit, said)))
            child.wait(HANG)
        is_failover = chance.random() < 0.3
        wal.restore(store := connect(*location), restored, take_over=is_failover)
        assert Replica(store).verify()
        store.close()
        storage, found = wal.open_storage(restored)
        storage.close()
        while len(states) <= storage.last_index:
            states.append(fold(states[-1], [entry_at(len(states))]))
        assert storage.last_index >= synced
        assert fold(found.snapshot.data, found.entries) == states[storage.last_index]
        shutil.rmtree(path if is_failover else restored)
        if is_failover:
            restored.rename(path)
        count(killed_replicators=1, failovers=int(is_failover), resumed_files=said.count(b"resumed"))
