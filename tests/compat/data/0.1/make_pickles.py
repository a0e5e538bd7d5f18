"""Print ``pickles.json``. Run this with the source of 0.1, in an empty directory."""

import json
import pickle

import wal

EXPRESSIONS = [
    "wal.Entry(1, b'a', 2)",
    "wal.CommitState(3)",
    "wal.SnapshotMarker(4)",
    "wal.SnapshotData(5, b'data', b'metadata')",
    "wal.etcd.Entry(term=1, index=2, data=b'a')",
    "wal.LogContents(b'm', wal.CommitState(1), [wal.Entry(1)], None)",
    "wal.Recovered(None, b'm', wal.CommitState(1), [wal.Entry(1)], None, ())",
    "wal.FailedJob(1, 'ValueError', b'job', None, 1, 2)",
    "wal.Keep(bytes=10**7, seconds=3)",
    "wal.Retention(snapshots=3)",
    "wal.Commit(1, 2, 3, 0.5, 0.25)",
    "wal.RecordType.ENTRY",
    "[wal.LogRecord, wal.LogReport, wal.RawRecord, wal.RepairReport, wal.Observer]",
    "wal.etcd.registry()",
]

print(json.dumps({text: pickle.dumps(eval(text, {"wal": wal}), 4).hex() for text in EXPRESSIONS}, indent=1))
