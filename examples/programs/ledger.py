"""
A ledger for many threads, with replay, locking and snapshots written by hand. Run this file with a directory to try it.

``wal.StateMachine`` does all of this for you. Write it yourself only if you need a hard state that changes with each
save, as here, or Raft. Then keep these rules:

1.  Validate, submit and apply under one lock. Wait for the disk outside it, so that threads share a sync.
2.  Apply the entry after ``submit``, which gives it its index.
3.  Take a snapshot at the last applied index. ``last_index`` leaves out saves in progress, which a restart would then
    apply twice.
4.  Open the log with ``open_storage``, which returns the snapshot. ``read_wal`` does not.
"""

import json
import logging
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass

import wal


@dataclass(frozen=True)
class Deposit(wal.JSONRecord, wal.LogEntry):
    index: int
    account: str
    amount: int


@dataclass(frozen=True)
class Transfer(wal.JSONRecord, wal.LogEntry):
    index: int
    source: str
    target: str
    amount: int


@dataclass(frozen=True)
class Totals(wal.JSONRecord, wal.HardState):
    deposited: int = 0  # an audit compares this with the sum of the balances


REGISTRY = wal.RecordRegistry(entry=Deposit | Transfer, state=Totals)


class Ledger:
    def __init__(self, path: str, snapshot_every: int = 1000) -> None:
        self.storage, recovered = wal.open_storage(path, registry=REGISTRY)
        self.balances: dict[str, int] = {} if recovered.snapshot is None else json.loads(recovered.snapshot.data)
        self._applied = self.storage.snapshot_index
        for entry in recovered.entries:
            self._apply(entry)
        self.deposited = recovered.state.deposited
        self._snapshot_every = snapshot_every
        self._lock, self._snapshot_lock = threading.Lock(), threading.Lock()

    def post(self, entry: Deposit | Transfer) -> int:
        """Record an entry whose index is ``wal.NEXT``. Return the index that it got, once it is durable."""
        with self._lock:
            if entry.amount <= 0:
                raise ValueError("the amount must be positive")
            if isinstance(entry, Transfer) and self.balances.get(entry.source, 0) < entry.amount:
                raise ValueError(f"{entry.source} has insufficient funds")
            deposited = self.deposited + (entry.amount if isinstance(entry, Deposit) else 0)
            try:
                pending = self.storage.submit(Totals(deposited), [entry])  # a rejected entry changes nothing
                self._apply(entry)
                self.deposited = deposited
            except KeyboardInterrupt, SystemExit:
                self.storage.close()  # the log may have an entry that the balances lack: open the ledger again
                raise
        pending.wait()  # if this raises, the balances are ahead of the log: open the ledger again
        self._snapshot_if_due()
        return entry.index

    def _apply(self, entry: Deposit | Transfer) -> None:
        if isinstance(entry, Transfer):
            self.balances[entry.source] -= entry.amount
        account = entry.target if isinstance(entry, Transfer) else entry.account
        self.balances[account] = self.balances.get(account, 0) + entry.amount
        self._applied = entry.index

    def _snapshot_if_due(self) -> None:
        if not self._snapshot_lock.acquire(blocking=False):
            return  # another thread is at it
        try:
            if self._applied - self.storage.snapshot_index >= self._snapshot_every:
                with self._lock:  # the balances and their index must match
                    snapshot = wal.SnapshotData(self._applied, json.dumps(self.balances).encode())
                self.storage.save_snap(snapshot)  # other threads keep posting meanwhile
                self.storage.release(snapshot)
        except Exception:  # the entry is durable, and a caller who saw an error would post it again
            logging.getLogger(__name__).exception("the snapshot failed")
        finally:
            self._snapshot_lock.release()

    def close(self) -> None:
        self.storage.close()


if __name__ == "__main__":
    with closing(Ledger(sys.argv[1] if len(sys.argv) > 1 else "ledger")) as ledger, ThreadPoolExecutor(16) as pool:
        ledger.post(Deposit(wal.NEXT, "ada", 1500))
        list(pool.map(ledger.post, [Transfer(wal.NEXT, "ada", "bob", 1) for _ in range(1200)]))
        print(ledger.balances)
