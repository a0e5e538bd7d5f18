"""
A key-value store that survives ``kill -9``, built on a record class and ``wal.StateMachine``.

Run this file to test it: a child process writes until it is killed, several times over, and each recovery must return
every write that was acknowledged.
"""

import random
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from itertools import count
from pathlib import Path

import wal


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    """An entry: sets several keys in one atomic transaction."""

    index: int
    values: dict[str, str]


@dataclass
class Store:
    """The state, which snapshots save."""

    values: dict[str, str]
    transactions: int


def apply(store: Store, put: Put) -> None:
    store.values.update(put.values)
    store.transactions = put.index


def open_store(path: Path) -> wal.StateMachine[Store, Put]:
    """Load the newest snapshot, and replay the entries after it. Old entries are deleted."""
    registry = wal.RecordRegistry(entry=Put)
    return wal.StateMachine(path, apply, Store({}, 0), registry=registry, snapshot_every=50, keep_events=False)


# ------------------------------------------------------------------------------------------------ the test


def transaction(number: int) -> dict[str, str]:
    """Return ten keys with their values. The first is unique to this transaction; the others are overwritten."""
    return {f"order {number}": "paid"} | {f"key {key}": f"{number} " * 200 for key in range(9)}


def write_until_killed(path: Path) -> None:
    """Write forever, and acknowledge each transaction on standard output."""
    store = open_store(path)
    for number in count(store.state.transactions + 1):
        store.update(Put(wal.NEXT, transaction(number)))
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
            with open_store(Path(directory)) as store:
                found = store.state.transactions
                print(f"kill -9 after {acknowledged:4} acknowledged transactions: recovered {found:4}")
                expected = {key: value for number in range(found) for key, value in transaction(number + 1).items()}
                if not acknowledged <= found <= acknowledged + 1 or store.state.values != expected:
                    sys.exit("FAILED: the store differs from what it acknowledged")
    print("Every acknowledged transaction survived, and none was applied in part.")


if __name__ == "__main__":
    if len(sys.argv) > 1:
        write_until_killed(Path(sys.argv[1]))
    main()
