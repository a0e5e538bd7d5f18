"""Frees space for a state machine with ``registry=`` that cannot open on a full disk. Its history is lost for good."""

import wal


def delete_old_events(path: str, registry: wal.RecordRegistry, version: int) -> None:
    """Pass the machine's registry and its current version, which ``purge`` itself does not check."""
    snapshots = wal.Snapshotter(path)
    newest, older = snapshots.indexes()[:2]
    for index in newest, older:
        snapshot = snapshots.load([index])
        if snapshot is None or snapshot.metadata != b"wal.StateMachine version %d" % version:
            raise ValueError(f"the snapshot at {index} has another version")
    wal.purge(path, wal.SnapshotMarker(older), registry=registry)
