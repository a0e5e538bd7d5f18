"""
Write archives and etcd logs. `remote.tar.xz` is the output of this script in early 0.1.

    python make.py DIRECTORY HOST:PORT     the address of an empty etcd
"""

import io
import json
import os
import sys
from pathlib import Path
from urllib.request import urlopen

import wal.archive
import wal.cluster
from obstore.store import LocalStore

import wal


def fill(storage, last, *, release=False):
    for index in range(1, last + 1):
        storage.save(wal.CommitState(index), [wal.Entry(index, b"order %d " % index * 10)])
        if index % 40 == 0:
            snapshot = wal.SnapshotData(index, b"%d orders " % index * 3000, b"v1")
            storage.save_snap(snapshot)
            if release:
                storage.release(snapshot)


def replace_suffix(log):
    log.save(wal.CommitState(2), [wal.Entry(index, b"first") for index in range(1, 10)])
    log.save(wal.CommitState(3), [wal.Entry(index, b"second") for index in range(4, 7)])


def archives():
    with wal.open_storage("shop", b"node-1", segment_size=4096)[0] as storage:
        fill(storage, 100)
        storage.snapshotter.save_db_from(io.BytesIO(b"a database"), 80)
    wal.archive.Archiver("shop", "shop-archive").run()
    with wal.WAL.create("raft", b"node-2", segment_size=4096) as log:
        replace_suffix(log)
        for index in 7, 8:
            log.save(None, [wal.Entry(index, bytes(5000))])
    wal.archive.Archiver("raft", "raft-archive").run()


def etcd_logs(endpoint):
    def create(name, **options):
        return wal.cluster.open_storage([endpoint], name, b"node-1", max_request_bytes=16384, **options)[0]

    create("empty").close()
    with create("released") as storage:
        fill(storage, 130, release=True)
    with create("raft") as storage:
        replace_suffix(storage)
    with create("external", snapshot_store=LocalStore("snapshots", mkdir=True), max_snapshot_bytes=0) as storage:
        fill(storage, 45, release=True)
    with urlopen(f"http://{endpoint}/v3/kv/range", b'{"key": "AA==", "range_end": "AA=="}') as answer:
        Path("etcd.json").write_text(json.dumps({each["key"]: each["value"] for each in json.load(answer)["kvs"]}))


if __name__ == "__main__":
    wal._archive.archiver.platform.node = wal._cluster.ownership.socket.gethostname = lambda: "host"
    os.makedirs(sys.argv[1])
    os.chdir(sys.argv[1])
    archives()
    etcd_logs(sys.argv[2])
