"""
Write etcd logs and archives with seeded random histories, and note what this release recovers from each. Also pickle
its errors and a registry. `random.tar.xz` is the output of this script in early 0.1.

    python make_random.py DIRECTORY HOST:PORT     the address of an empty etcd

A history replaces entries, also committed ones, lowers its hard state, skips indexes with snapshots, and releases them.
Logs with an odd number have etcd's record classes, whose markers have a term.
"""

import json
import os
import pickle
import shutil
import sys
from contextlib import suppress
from pathlib import Path
from random import Random
from urllib.request import urlopen

import wal.archive
import wal.cluster

import wal


def registry(seed):
    return wal.etcd.registry() if seed % 2 else None


def play(storage, seed, size):
    random, is_etcd, uses_state = Random(seed), seed % 2, seed % 5

    def state(committed):
        if not uses_state:
            return None
        return wal.etcd.HardState(term=random.randrange(3), commit=committed) if is_etcd else wal.CommitState(committed)

    def entry(index, step):
        data = (b"%d/%d " % (index, step)).ljust(size, b".")
        return wal.etcd.Entry(term=step, index=index, data=data) if is_etcd else wal.Entry(index, data)

    for step in range(random.randrange(5, 40)):
        last, choice = storage.last_index, random.random()
        with suppress(wal.WALUsageError):
            if choice < 0.7:
                first = last + 1 if choice < 0.5 else random.randint(max(last - 4, 1), last + 1)
                entries = [entry(first + offset, step) for offset in range(random.randint(1, 3))]
                storage.save(random.choice([None, state(entries[-1].index), state(first - 1)]), entries)
            elif choice < 0.8:
                storage.save(state(random.choice([0, random.randint(0, last)])), None)
            else:
                index = max(last + random.choice([-2, -1, 0, 0, 3]), 1)
                snapshot = wal.SnapshotData(index, b"state %d" % step)
                storage.save(state(index), None)
                storage.save_snap(snapshot, wal.etcd.Snapshot(index=index, term=step) if is_etcd else None)
                if random.random() < 0.5:
                    storage.release(snapshot)


def contents(opened):
    storage, recovered = opened
    storage.close()
    snapshot = recovered.snapshot and [recovered.snapshot.index, recovered.snapshot.data.decode()]
    return [snapshot, recovered.state.marshal().hex(), [entry.marshal().hex() for entry in recovered.entries]]


def etcd_logs(endpoint):
    expected = {}
    for seed in range(150):
        name = f"log-{seed}"
        with wal.cluster.open_storage([endpoint], name, registry=registry(seed))[0] as storage:
            play(storage, seed, 0)
        expected[seed] = contents(wal.cluster.open_storage([endpoint], name, registry=registry(seed)))
    with urlopen(f"http://{endpoint}/v3/kv/range", b'{"key": "AA==", "range_end": "AA=="}') as answer:
        Path("etcd.json").write_text(json.dumps({each["key"]: each["value"] for each in json.load(answer)["kvs"]}))
    return expected


def archives():
    expected = []
    for seed in range(40):
        with wal.open_storage("source", registry=registry(seed), segment_size=4096, retention=None)[0] as storage:
            play(storage, seed, 400)
            last = storage.last_index
        wal.archive.Archiver("source", f"archive-{seed}", registry=registry(seed)).run()
        shutil.rmtree("source")
        for index in None, *Random(seed).sample(range(1, last + 1), min(last, 4)):
            with suppress(wal.WALUsageError, wal.archive.ArchiveNotFoundError):
                wal.archive.restore(f"archive-{seed}", "restored", index=index, registry=registry(seed))
                expected.append([seed, index, contents(wal.open_storage("restored", registry=registry(seed)))])
            shutil.rmtree("restored", ignore_errors=True)
    return expected


def pickles():
    found = wal.WALUsageError("why"), wal.NoSnapshotError("why"), wal.SnapshotOutOfDateError(7, "why")
    found += (wal.CRCMismatchError(Path("a"), 8, "why", expected=1, found=2), wal.etcd.registry())
    return {type(value).__name__: pickle.dumps(value, 4).hex() for value in found}


if __name__ == "__main__":
    wal._archive.archiver.platform.node = wal._cluster.ownership.socket.gethostname = lambda: "host"
    os.makedirs(sys.argv[1])
    os.chdir(sys.argv[1])
    expected = {"pickles": pickles(), "archives": archives(), "etcd": etcd_logs(sys.argv[2])}
    Path("expected.json").write_text(json.dumps(expected))
