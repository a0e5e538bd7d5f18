"""Print ``pickles.json``. Run this with the release that ``api.json`` lists, in ``format5/`` of its ``logs.tar.xz``."""

import json
import os
import pickle
import pkgutil
from inspect import isclass, isfunction, ismodule
from pathlib import Path

import wal
import wal._backup.copy
import wal._backup.salvaging.salvage
from wal._segments.directory.findings import DamagedPositionError

NAMES = [name for name in json.loads(Path(__file__).with_name("api.json").read_text()) if name.startswith("wal.")]

VALUES = [
    "wal.NEXT",
    "wal.Entry(1, b'a', 2)",
    "wal.Entry(wal.NEXT)",
    "wal.CommitState(3)",
    "wal.SnapshotMarker(4)",
    "wal.SnapshotData(5, b'data', b'metadata')",
    "wal.etcd.Entry(term=1, index=2, data=b'a')",
    "wal.etcd.HardState(term=1, vote=2, commit=3)",
    "wal.etcd.Snapshot(index=1, term=2)",
    "wal.etcd.registry()",
    "wal.RecordRegistry()",
    "wal.RecordType.ENTRY",
    "wal.Truncation(1, 2)",
    "wal.Keep(bytes=10**7, seconds=3)",
    "wal.Retention(snapshots=3)",
    "wal.Commit(1, 2, 3, 0.5, 0.25)",
    "wal.Rotation(Path('a'), 1, 0.5)",
    "wal.SnapshotSave(Path('a'), 1, 0.5, 0.75)",
    "wal.LogContents(b'm', wal.CommitState(1), [wal.Entry(1)], None)",
    "wal.Recovered(None, b'm', wal.CommitState(1), [wal.Entry(1)], None, ())",
    "wal.OpenedLog(None, b'm', wal.CommitState(1), [wal.Entry(1)])",
    "wal.LazyOpenedLog(None, b'm', wal.CommitState(1), [wal.Entry(1)])",
    "wal.aio.AsyncOpenedLog(None, b'm', wal.CommitState(1), [wal.Entry(1)])",
    "wal.LogRecord(wal.RecordType.ENTRY, wal.Entry(1), Path('a'), 8)",
    "wal.RawRecord(2, b'data', Path('a'), 8, 24)",
    "wal.RepairReport(Path('a'), 8, 16, Path('b'), 'torn')",
    "wal.FailedJob(1, 'ValueError', b'job', None, 1, 2)",
    "wal.NewState({'a': 1})",
    "wal.testing.Crash('all', {})",
]
ERRORS = [
    *(
        f"wal.{name}Error('why')"
        for name in ["WAL", "WALClosed", "RecordType", "Fenced", "StoreRefused", "StoreUnavailable"]
    ),
    *(f"wal.{name}Error(7, 'why')" for name in ["Compacted", "SnapshotNotFound", "Unavailable"]),
    *(f"wal.{name}Error(7, 8, 'why')" for name in ["EntryTooLarge", "IndexOrder"]),
    *(
        f"wal.{name}Error(Path('a'), 'why')"
        for name in ["LogFull", "WALExists", "WALFailed", "WALLocked", "WALNotFound"]
    ),
    *(f"wal.{name}Error(Path('a'), 8, 'why')" for name in ["Corruption", "RecordDecode", "TornWrite"]),
]
# Callers receive these as instances of public classes.
PRIVATE_ERRORS = [
    *(
        f"wal._segments.directory.findings.{name}Error(Path('a'), 8, 'why')"
        for name in ["LostSaves", "LostJobs", "CutRecord", "LostSnapshot", "DamagedSnapshot", "DamagedPosition"]
    ),
    "wal._backup.copy.NeedsReplicaError(Path('a'), 'why')",
    "wal._backup.salvaging.salvage.UnsalvageableError('why')",
    "wal._errors.LegacyFormatError('why')",
]
# Handles keep an absolute path. This one, unresolved, leads to the samples wherever they are unpacked.
HERE = "/proc/self/cwd"
os.path.realpath = lambda path, **options: os.path.abspath(path)
HANDLES = {
    "observer": wal.Observer(),
    "register_record": wal.register_record,
    "snapshotter": wal.Snapshotter(f"{HERE}/local-machine"),
    "report": wal.inspect(f"{HERE}/lagging"),
    "report of damage": wal.LogReport(Path("a"), position_damage=[DamagedPositionError(Path("b"), 0, "why")]),
    "reader": wal.open(f"{HERE}/lagging", "r"),
    "json reader": wal.open(f"{HERE}/json-machine", "r", codec=json),
    "remote reader": wal.open(f"file://{HERE}/remote-versions", "r"),
    "DirectoryStore": wal.stores.DirectoryStore(f"{HERE}/remote-versions"),
    "MemoryStore": wal.stores.MemoryStore("name"),
    "EtcdStore": wal.stores.EtcdStore(["127.0.0.1:1"], "name"),
    "PostgresStore": wal.stores.PostgresStore("host=127.0.0.1 port=1", "name"),
    "ObjectStore": wal.stores.ObjectStore(
        "s3://bucket/name", endpoint="http://127.0.0.1:1", access_key_id="dummy", secret_access_key="dummy"
    ),
}


def dump(value):
    return pickle.dumps(value, 4).hex()


def is_defined_here(name):
    owner, _, member = name.rpartition(".")
    value = getattr(pkgutil.resolve_name(owner), member) if ismodule(pkgutil.resolve_name(owner)) else None
    return (isclass(value) or isfunction(value)) and value.__module__.partition(".")[0] == "wal"


def public_base(error):
    return next(base.__name__ for base in type(error).__mro__ if base.__name__ in wal.__all__)


pickles = {
    "names": {name: dump(pkgutil.resolve_name(name)) for name in NAMES if is_defined_here(name)},
    "values": {text: dump(eval(text)) for text in VALUES},
    "errors": {text: dump(eval(text)) for text in ERRORS},
    "private errors": {
        type(error).__name__: [dump(error), f"wal.{public_base(error)}({text.partition('(')[2]}"]
        for text, error in ((text, eval(text)) for text in PRIVATE_ERRORS)
    },
    "handles": {name: dump(handle) for name, handle in HANDLES.items()},
}
print(json.dumps(pickles, indent=1))
