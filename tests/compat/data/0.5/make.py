"""
Write transactions, upgraded and large snapshots, fields with `init=False`, the bookmarks of deletions, the high-water
marks of backups, and pickles. `format6/` in `logs.tar.xz` is the output of 0.5.

    python make.py DIRECTORY
"""

import inspect
import json
import os
import pickle
import pkgutil
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from runpy import run_path
from types import SimpleNamespace
from typing import Any

import wal

format5 = SimpleNamespace(**run_path(Path(__file__).absolute().parents[1] / "0.4/make.py"))
REGISTRY, Marker, Vote = format5.REGISTRY, format5.Marker, format5.Vote
entries, fill, url, stream = format5.entries, format5.fill, format5.url, format5.stream
CODEC, Bank, Moved, in_child = format5.CODEC, format5.Bank, format5.Moved, format5.in_child
PLACES, REPLAYED, Stock = format5.PLACES, format5.REPLAYED, format5.Stock
bank, machine, place, stock = format5.bank, format5.machine, format5.place, format5.stock
MODULES = "wal", "wal.aio", "wal.etcd", "wal.prometheus", "wal.stores", "wal.testing"
VALUES = {"registry": None, "codec": CODEC}


# Transactions: the events of each are one save, and one that fails leaves none.


def book(tx: Any, first: int, last: int, fails: bool = False) -> None:
    for entry in entries(first, last):
        entry.index = wal.NEXT
        tx.update(entry)
    if fails:
        raise LookupError


def move(tx: Any, first: int, last: int, account: str = "ada") -> None:
    for number in range(first, last + 1):
        tx.update(Moved(account, number))


def make_transactions(kind: str) -> None:
    """The second one passes the index at which a snapshot is due, and the third fills more than one batch."""
    location = place("transactions", kind)
    with wal.open_storage(location, registry=REGISTRY, **{"packed": True} if kind == "packed" else {})[0] as storage:
        storage.save(Vote(2, 7), entries(1, 2))
    opened = machine(location, stock, Stock())
    for first, last in (3, 7), (8, 14), (15, 314), (315, 318):
        opened.transact(book, first, last)
        with suppress(LookupError):
            opened.transact(book, last + 1, last + 3, fails=True)
        opened.transact(lambda tx: None)
    os._exit(0)


def make_value_transactions(kind: str) -> None:
    opened = machine(place("value-transactions", kind), bank, Bank(), **VALUES)
    for first, last in (1, 7), (8, 14), (15, 18):
        opened.transact(move, first, last)
    os._exit(0)


def torn() -> wal.StateMachine:
    return machine("torn-transaction", bank, Bank(), **VALUES)


def make_torn_transaction() -> None:
    """A power cut in the third event of the second transaction."""

    def write() -> None:
        opened = torn()
        opened.transact(move, 1, 3)
        opened.transact(lambda tx: (move(tx, 4, 5), move(tx, 6, 6, "t" * 3000)))
        os._exit(0)

    in_child(write)
    [segment] = Path("torn-transaction").glob("*.wal")
    data = segment.read_bytes()
    cut = data.index(b"t" * 3000) + 1000
    segment.write_bytes(data[:cut] + bytes(len(data) - cut))
    Path("torn-transaction/tail").unlink()


# Snapshots: one that `upgrades=` has made of an older one, and a large one, which a thread has stored.


@dataclass
class Ledger:
    mills: dict[str, int] = field(default_factory=dict)


def ledger(found: Ledger, event: Moved) -> None:
    REPLAYED.add(event.cents)
    found.mills[event.account] = found.mills.get(event.account, 0) + event.cents * 10


def from_1(old: dict[str, Any]) -> dict[str, Any]:
    assert old == {"balances": {"ada": 820}}
    return {"mills": {account: cents * 10 for account, cents in old["balances"].items()}}


def version_1(location: str) -> None:
    with machine(location, bank, Bank(), version=1, keep_events=False, **VALUES) as opened:
        for number in range(1, 44):
            opened.update(Moved("ada", number))


def version_2(location: str, **options: Any) -> wal.StateMachine:
    return machine(location, ledger, Ledger(), version=2, keep_events=False, **VALUES, **options)


def make_upgrade(kind: str) -> None:
    version_1(place("to-upgrade", kind))


def make_upgraded(kind: str) -> None:
    version_1(place("upgraded", kind))
    with version_2(place("upgraded", kind), upgrades={1: from_1}) as opened:
        opened.transact(move, 44, 45)
        opened.transact(move, 46, 47)


def pad(found: Bank, event: Moved) -> None:
    REPLAYED.add(event.cents)
    found.balances[str(event.cents).ljust(150_000, ".")] = event.cents


def make_large() -> None:
    with machine("large", pad, Bank(), **VALUES) as opened:
        for number in range(1, 13):
            opened.update(Moved("ada", number))


# Fields with init=False are stored, so they keep their value when the default changes.


def priced(percent: int) -> tuple[type, type]:
    @dataclass
    class Sale(wal.JSONRecord, wal.LogEntry):
        index: int
        tax: int = field(default=percent, init=False)

    @dataclass
    class Till:
        taxes: list[int] = field(default_factory=list)
        rate: int = field(default=percent, init=False)

    return Sale, Till


def till(percent: int, kind: str) -> tuple[wal.StateMachine, type]:
    sale, state = priced(percent)
    codec, registry = (wal.JSON(sale), None) if kind == "values" else (None, wal.RecordRegistry(entry=sale))
    events = {"codec": codec, "registry": registry}
    return machine(f"{kind}-init-false", lambda found, event: found.taxes.append(event.tax), state(), **events), sale


def make_init_false(kind: str) -> None:
    opened, sale = till(19, kind)
    with opened:
        for _ in range(12):
            opened.update(sale(wal.NEXT if kind == "records" else 0))


# A replica whose last owner has left a deletion unfinished, with a bookmark in `trimmed/`.


def make_bookmark() -> None:
    with wal.open("expiring", sync=False) as log:
        with wal.Replicator("expiring", url("expiring-replica"), interval_s=3600) as copier:
            for number in range(1, 1101):
                log.append(b"%d" % number)
                copier.sync()
        time.sleep(3)
        log.append(b"1101")
        wal.Replicator("expiring", url("expiring-replica"), interval_s=3600, keep_s=1).close()
    assert any(Path("expiring-replica/trimmed").iterdir())


# Backups, whose `live` or `tail` only names their last segment. That tells which of two copies came last.


def copy(source: str, target: str) -> None:
    subprocess.run([sys.executable, "-m", "wal", "copy", source, target], check=True, capture_output=True)


def make_backups(kind: str) -> None:
    for day in 1, 2, 3:
        if kind == "storage":
            with wal.open_storage("source", registry=REGISTRY, retention=wal.Retention(1))[0] as storage:
                for first in range(day * 30 - 29, day * 30, 10):
                    fill(storage, first, first + 9)
                    stream(storage, first + 4, 9)
                    storage.release(Marker(first + 4))
        else:
            with machine("source", bank, Bank(), keep_events=False, **VALUES) as opened:
                for number in range(day * 35 - 34, day * 35 + 1):
                    opened.update(Moved("ada", number))
        copy("source", f"{kind}-day-{day}")
    os.rename("source", f"{kind}-original")
    assert Path(f"{kind}-day-3/{'live' if kind == 'storage' else 'tail'}").read_text().endswith(".wal")


# Pickles name the private module of each class, and outlive it in a log or a snapshot.


def objects() -> list[Any]:
    records = [wal.Entry(1, b"one"), wal.CommitState(2), wal.SnapshotMarker(3), wal.SnapshotData(4, b"four", b"about")]
    return [*records, wal.Keep(bytes=1_000_000), wal.Retention(2), wal.etcd.Entry(index=5, term=1, data=b"five")]


def errors() -> list[Exception]:
    return [wal.WALClosedError("closed"), wal.SnapshotNotFoundError(6, "gone"), wal.RecordTypeError("wrong")]


def pickling() -> wal.StateMachine:
    return machine("pickles", list.append, [], registry=None, codec=pickle, state_codec=pickle, snapshot_every=4)


def make_pickles() -> None:
    with pickling() as opened:
        for each in objects():
            opened.update(each)
    names = {}
    for module in map(pkgutil.resolve_name, MODULES):
        for name in getattr(module, "__all__", ()):
            if inspect.isclass(value := getattr(module, name)) or inspect.isfunction(value):
                names[f"{module.__name__}:{name}"] = pickle.dumps(value).hex()
    Path("pickles.json").write_text(json.dumps({"names": names, "errors": pickle.dumps(errors()).hex()}, indent=0))


BACKUPS = "storage", "machine"
SAMPLES = [
    *(("transactions", kind) for kind in (*PLACES, "packed")),
    *((name, kind) for name in ("value_transactions", "upgrade", "upgraded") for kind in PLACES),
    *(("init_false", kind) for kind in ("records", "values")),
    *(("backups", kind) for kind in BACKUPS),
    *((name,) for name in ("torn_transaction", "large", "bookmark", "pickles")),
]


if __name__ == "__main__":
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    for name, *kind in SAMPLES:
        in_child(lambda: globals()[f"make_{name}"](*kind))  # noqa: B023
