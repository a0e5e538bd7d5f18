"""
The costs of replication to a directory. Each step runs in a process of its own, whose peak memory is reported.

    python tests/benchmarks/replication.py snapshot MEGABYTES    a storage with one snapshot of that size
    python tests/benchmarks/replication.py points COUNT          that many uploads of ten values of 100 bytes
"""

import os
import resource
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

import wal

requests = Counter()


class CountingStore(wal.stores.DirectoryStore):
    def series(self, name):
        series = super().series(name)
        create, read = series.create, series.read
        series.create = lambda *arguments: requests.update(create=1) or create(*arguments)
        series.read = lambda number: requests.update(read=1) or read(number)
        return series


def write_snapshot(root, megabytes):
    with wal.open_storage(root / "log")[0] as storage:
        storage.save(wal.CommitState(1), [wal.Entry(1)])
        with storage.write_snapshot(1) as file:
            for chunk in [os.urandom(1_000_000)] * megabytes:
                file.write(chunk)


def replicate(root, _):
    wal.Replicator(root / "log", CountingStore(root / "replica")).close()


def add_points(root, count):
    with wal.open(root / "log", sync=False) as log:
        with wal.Replicator(log.path, CountingStore(root / "replica"), interval_s=1e6) as replicator:
            for _ in range(count):
                log.extend([bytes(100)] * 10)
                replicator.sync()


def restore(root, _):
    wal.restore(CountingStore(root / "replica"), root / "restored")


def restore_half(root, count):
    wal.restore(CountingStore(root / "replica"), root / "half", to_index=5 * count)


STEPS = {"snapshot": [write_snapshot, replicate, restore], "points": [add_points, replicate, restore, restore_half]}


def main(case, size, root=None, step=None):
    if root is None:
        with tempfile.TemporaryDirectory() as root:
            for step in STEPS[case]:
                subprocess.run([sys.executable, __file__, case, size, root, step.__name__], check=True)
            print(f"{sum(file.stat().st_size for file in Path(root, 'replica').rglob('*')) / 1e6:,.1f} MB in the store")
        return
    started = time.perf_counter()
    globals()[step](Path(root), int(size))
    seconds, peak = time.perf_counter() - started, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1000
    print(f"{step:15}{seconds:7.1f} s{peak:6.0f} MB{requests['create']:8,} writes{requests['read']:8,} reads")


if __name__ == "__main__":
    main(*sys.argv[1:])
