"""
A key-value store that survives ``kill -9``, built on its own three record classes.

Run this file to test it: a child process writes until it is killed, several times over, and each recovery must return
every write that was acknowledged.
"""

import json
import random
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from dataclasses import dataclass
from itertools import count
from pathlib import Path

import wal

SNAPSHOT_INTERVAL = 500  # entries


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    """An entry: one change."""

    index: int
    key: str
    value: str


@dataclass
class Progress(wal.JSONRecord, wal.HardState):
    """The hard state: saved atomically with the entries. Recovery returns the last one."""

    committed: int = 0
    transactions: int = 0


@dataclass
class Checkpoint(wal.JSONRecord, wal.Snapshot):
    """A snapshot marker: replay can start after this index."""

    index: int = 0


REGISTRY = wal.RecordRegistry(entry=Put, state=Progress, snapshot=Checkpoint)


class KeyValueStore:
    """A dictionary whose changes are logged before they are applied."""

    def __init__(self, path: Path) -> None:
        """Load the newest snapshot, and replay the entries after it."""
        self.storage, recovered = wal.open_storage(path, registry=REGISTRY)
        self.progress = recovered.state
        self.checkpoint: Checkpoint = recovered.marker or Checkpoint()
        self.values: dict[str, str] = json.loads(recovered.snapshot.data) if recovered.snapshot else {}
        self.values.update((entry.key, entry.value) for entry in recovered.entries)

    def put(self, values: dict[str, str]) -> None:
        """Set several keys in one atomic, durable transaction. For many threads, see ledger.py."""
        entries = [Put(wal.NEXT, key, value) for key, value in values.items()]
        self.storage.save(Progress(wal.NEXT, self.progress.transactions + 1), entries)
        self.progress = self.storage.state
        self.values.update(values)
        if self.progress.committed - self.checkpoint.index >= SNAPSHOT_INTERVAL:
            self.compact()

    def compact(self) -> None:
        """Save a snapshot, and then delete what it makes obsolete."""
        self.checkpoint = Checkpoint(self.progress.committed)
        self.storage.save_snap(wal.SnapshotData(self.checkpoint.index, json.dumps(self.values).encode()))
        self.storage.release(self.checkpoint)

    def close(self) -> None:
        self.storage.close()


# ------------------------------------------------------------------------------------------------ the test


def transaction(number: int) -> dict[str, str]:
    """Return ten keys with their values. The first is unique to this transaction; the others are overwritten."""
    return {f"order {number}": "paid"} | {f"key {key}": f"{number} " * 200 for key in range(9)}


def write_until_killed(path: Path) -> None:
    """Write forever, and acknowledge each transaction on standard output."""
    store = KeyValueStore(path)
    for number in count(store.progress.transactions + 1):
        store.put(transaction(number))
        print(number, flush=True)


def write_and_kill(path: Path) -> int:
    """Kill a writing process at a random moment. Return the last transaction that it acknowledged."""
    with subprocess.Popen([sys.executable, __file__, path], stdout=subprocess.PIPE, text=True) as child:
        assert child.stdout
        acknowledged = int(child.stdout.readline())
        time.sleep(random.uniform(0, 0.2))
        child.kill()
        return max([acknowledged, *map(int, child.stdout)])


def main(kills: int = 5) -> None:
    with tempfile.TemporaryDirectory() as directory:
        for _ in range(kills):
            acknowledged = write_and_kill(Path(directory))
            with closing(KeyValueStore(Path(directory))) as store:
                found, covered = store.progress.transactions, store.checkpoint.index
                print(
                    f"kill -9 after {acknowledged:4} acknowledged transactions: recovered {found:4},"
                    f" from snapshot {covered} and {store.storage.last_index - covered} entries"
                )
                expected = {key: value for number in range(found) for key, value in transaction(number + 1).items()}
                if not acknowledged <= found <= acknowledged + 1 or store.values != expected:
                    sys.exit("FAILED: the store differs from what it acknowledged")
    print("Every acknowledged transaction survived, and none was applied in part.")


if __name__ == "__main__":
    if len(sys.argv) > 1:
        write_until_killed(Path(sys.argv[1]))
    main()
