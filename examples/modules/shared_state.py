"""
A stock count that any number of processes read and change. Each one has a copy, which it keeps up with one log.

A change never touches the counts directly. It comes back through the log like any other value, so a failed append
leaves the copy correct. Snapshots take a file lock, because a ``Snapshotter`` allows only one writer at a time. They
are in the log's directory, so a backup includes them.

Create one ``Stock`` in each process, after any fork.
"""

import json
import logging
import threading
from dataclasses import dataclass

import portalocker

import wal


@dataclass
class Change:
    item: str
    quantity: int


class Stock:
    def __init__(self, path: str, snapshot_every: int = 10_000) -> None:
        self._log = wal.open(path, codec=wal.JSON(Change))
        self._snapshots = wal.Snapshotter(path)
        self._snapshot_every = snapshot_every
        self._snapshot_lock = portalocker.Lock(f"{path}.lock", timeout=60)  # among processes
        self._lock = threading.Lock()  # among the threads of this process
        self._counts: dict[str, int] = {}
        self._applied = 0  # the index of the last change in _counts
        self._load()

    def count(self, item: str) -> int:
        with self._lock:
            self._catch_up()
            return self._counts.get(item, 0)

    def change(self, item: str, quantity: int) -> None:
        with self._lock:
            while True:
                self._catch_up()
                if self._counts.get(item, 0) + quantity < 0:
                    raise ValueError(f"not enough in stock: {item}")
                try:
                    index = self._log.append(Change(item, quantity), expected_index=self._applied + 1)
                    break
                except wal.IndexOrderError:
                    continue  # another process was first, so check again
            if index % self._snapshot_every == 0:
                try:
                    self._save_snapshot()
                except Exception:  # the change is durable, and a caller who saw an error would repeat it
                    logging.getLogger(__name__).exception("the snapshot failed")

    def close(self) -> None:
        self._log.close()

    def _replay(self) -> None:
        for index, change in self._log.read(self._applied + 1):
            count = self._counts.get(change.item, 0) + change.quantity
            self._counts[change.item], self._applied = count, index  # together, or an interrupt could count it twice

    def _catch_up(self) -> None:
        try:
            self._replay()
        except wal.CompactedError:  # the log was trimmed while this process was idle
            self._load()

    def _load(self) -> None:
        with self._snapshot_lock:
            if (snapshot := self._snapshots.load()) is not None:
                self._counts, self._applied = json.loads(snapshot.data), snapshot.index
            self._replay()

    def _save_snapshot(self) -> None:
        self._catch_up()
        with self._snapshot_lock:
            self._snapshots.remove_temporary_files()
            self._snapshots.save(wal.SnapshotData(self._applied, json.dumps(self._counts).encode()))
            if older := self._snapshots.indexes()[1:]:  # keep two, in case the newest one gets damaged
                self._snapshots.remove_before(older[0])
                self._log.trim(before=older[0] + 1)
