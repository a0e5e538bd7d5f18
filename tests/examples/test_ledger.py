"""``examples/programs/ledger.py`` keeps every acknowledged write when it is killed."""

import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from random import Random

import ledger
import pytest
from ledger import Deposit, Ledger, Transfer

import wal
from support.interrupts import interrupted_after

THREADS = 8

WRITER = f"""
import os, sys, threading, wal
from ledger import Deposit, Ledger, Transfer

def work(name):
    try:
        while True:
            books.post(Deposit(wal.NEXT, "shared", 2))
            index = books.post(Transfer(wal.NEXT, "shared", name, 1))
            os.write(1, f"{{name}} {{index}}\\n".encode())
    finally:
        os._exit(1)

books = Ledger(sys.argv[1], snapshot_every=25)
for number in range({THREADS}):
    threading.Thread(target=work, args=[f"thread-{{number}}"]).start()
"""


def kill_after(path, acknowledgements):
    """Return the account and the index of each transfer that was acknowledged."""
    command = [sys.executable, "-c", WRITER, path]
    with subprocess.Popen(command, cwd=Path(ledger.__file__).parent, stdout=subprocess.PIPE, text=True) as child:
        lines = [child.stdout.readline() for _ in range(acknowledgements)]
        child.kill()
        return [(name, int(index)) for name, index in map(str.split, [*lines, *child.stdout])]


@pytest.mark.proof
def test_a_killed_ledger_keeps_every_acknowledged_write(path, effort, count):
    random, before, last = Random(1), Counter(), 0
    for _ in range(effort(quick=8, full=300, deep=3000)):
        acknowledged = kill_after(path, random.randint(1, 150))
        transfers, indexes = Counter(name for name, _ in acknowledged), [index for _, index in acknowledged]
        with closing(Ledger(path)) as books:
            for name in (f"thread-{number}" for number in range(THREADS)):
                assert books.balances.get(name, 0) - before[name] - transfers[name] in (0, 1)  # one was in progress
            assert sum(books.balances.values()) == books.deposited
            assert len(set(indexes)) == len(indexes)
            assert last < min(indexes) <= max(indexes) <= books.storage.last_index
            before, last = Counter(books.balances), books.storage.last_index
        count(kills=1, acknowledged_transfers=len(acknowledged))


def test_concurrent_transfers_never_overdraw_an_account(path):
    def transfer(_):
        with suppress(ValueError):
            return books.post(Transfer(wal.NEXT, "ada", "bob", 1))

    with closing(Ledger(path, snapshot_every=30)) as books, ThreadPoolExecutor(16) as pool:
        books.post(Deposit(wal.NEXT, "ada", 100))
        assert sorted(filter(None, pool.map(transfer, range(300)))) == list(range(2, 102))
    with closing(Ledger(path)) as books:
        assert books.balances == {"ada": 0, "bob": 100}


def test_the_disk_use_does_not_grow_with_the_history(memory):
    sizes = []
    for _ in range(3):
        with closing(Ledger(memory, snapshot_every=50)) as books:
            for _ in range(500):
                books.post(Deposit(wal.NEXT, "ada", 1))
        sizes.append(sum(file.stat().st_size for file in memory.iterdir()))
    assert sizes[-1] < 1.2 * sizes[0]


def test_an_interrupted_transfer_cannot_be_paid_twice(memory):
    with closing(Ledger(memory)) as books:
        books.post(Deposit(wal.NEXT, "ada", 5))
        with interrupted_after(books.storage, "submit"):
            books.post(Transfer(wal.NEXT, "ada", "bob", 5))
        with pytest.raises(wal.WALClosedError):
            books.post(Transfer(wal.NEXT, "ada", "bob", 5))
    with closing(Ledger(memory)) as books:
        assert books.balances == {"ada": 0, "bob": 5}


def test_a_failed_snapshot_does_not_make_a_durable_entry_look_failed(memory, monkeypatch, caplog):
    def fail(_):
        raise OSError("the disk is full")

    with closing(Ledger(memory, snapshot_every=1)) as books:
        with monkeypatch.context() as patch:
            patch.setattr(books.storage, "save_snap", fail)
            assert books.post(Deposit(wal.NEXT, "ada", 5)) == 1
        assert "the disk is full" in caplog.text
        books.post(Deposit(wal.NEXT, "ada", 5))
    assert wal.Snapshotter(memory).indexes() == [2]
