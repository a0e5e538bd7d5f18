"""
The costs of replication to a directory. Each step runs in a process of its own, whose peak memory is reported.

    python tests/benchmarks/replication.py snapshot MEGABYTES    a storage with one snapshot of that size
    python tests/benchmarks/replication.py points COUNT          that many uploads of ten values of 100 bytes

The gaps between restore points at an interval of one second, and the bytes in each direction, HTTP headers included.
These need ``minio``, which runs on the loopback interface behind a link of 10 MB/s.

    python tests/benchmarks/replication.py upload MEGABYTES      while a snapshot of that size is uploaded
    python tests/benchmarks/replication.py expiry COUNT          while that many points expire at once
    python tests/benchmarks/replication.py busy SECONDS          beside five threads that save and compute without pause
    python tests/benchmarks/replication.py steady SECONDS        at 500 kB/s, with keep_s=3
    python tests/benchmarks/replication.py slow MEGABYTES        a snapshot and its restore over 2 Mbit/s instead
"""

import logging
import os
import resource
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import pairwise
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
    wal.restore(CountingStore(root / "replica"), root / "half", to_index=count // 2 * 10)


STEPS = {"snapshot": [write_snapshot, replicate, restore], "points": [add_points, replicate, restore, restore_half]}


class Link:
    """Forwards connections to a local port. All of them share ``bytes_per_s`` in each direction."""

    def __init__(self, port, bytes_per_s):
        self.bytes_per_s, self.sent, self._free, self._lock = bytes_per_s, Counter(), Counter(), threading.Lock()
        self.listener = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self._accept, args=[port], daemon=True).start()

    def _accept(self, port):
        while True:
            near, far = self.listener.accept()[0], socket.create_connection(("127.0.0.1", port))
            for way in (near, far, "up"), (far, near, "down"):
                way[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=self._forward, args=way, daemon=True).start()

    def _forward(self, source, target, way):
        with suppress(OSError):
            while data := source.recv(1 << 16):
                with self._lock:
                    self.sent[way] += len(data)
                    due = self._free[way] = max(self._free[way], time.monotonic() - 0.01) + len(data) / self.bytes_per_s
                time.sleep(max(due - time.monotonic(), 0))
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)


class TimedStore(wal.stores.ObjectStore):
    """Notes when each point has arrived."""

    def __init__(self, port):
        config = {"endpoint": f"http://127.0.0.1:{port}", "region": "us-east-1"}
        super().__init__("s3://bucket/log", config=config, access_key_id="dummy-root", secret_access_key="dummy-root")
        self.times = []

    def series(self, name):
        series = super().series(name)
        if name == "log":
            create = series.create
            series.create = lambda *arguments: (create(*arguments), self.times.append(time.monotonic()))[0]
        return series


@dataclass
class Order(wal.JSONRecord, wal.LogEntry):
    index: int
    text: str


@contextmanager
def repeated(*steps):
    """Within the block, run each step again and again in a thread of its own."""

    def repeat(step):
        while not stop.is_set():
            step()

    stop = threading.Event()
    threads = [threading.Thread(target=repeat, args=[step]) for step in steps]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def save(storage, count=1, length=100, pause_s=0.05):
    last = storage.save(wal.CommitState(wal.NEXT), [Order(wal.NEXT, "x" * length) for _ in range(count)])[-1]
    time.sleep(pause_s)
    return last


def upload(storage, store, megabytes):
    with wal.Replicator(storage.path, store) as replicator:
        index = save(storage)
        with repeated(lambda: save(storage)):
            with storage.write_snapshot(index) as file:
                for chunk in [os.urandom(1_000_000)] * megabytes:
                    file.write(chunk)
            time.sleep(1.5)  # so that the replicator starts the upload by itself
            replicator.sync()


def expiry(storage, store, count):
    with wal.Replicator(storage.path, store, interval_s=1e6) as replicator:
        for _ in range(count):
            save(storage, pause_s=0)
            replicator.sync()
    # Deletions are cheap on the loopback interface. Limit them to 100 a second.
    series = type(store.series("log"))
    delete = series.delete
    series.delete = lambda self, numbers: (time.sleep(len(numbers) * 0.01), delete(self, numbers))
    store.times.clear()
    with wal.Replicator(storage.path, store, keep_s=0), repeated(lambda: save(storage)):
        while store.series("log").read(count - 300) is not None:  # those since the last base stay
            time.sleep(1)


def busy(storage, store, seconds):
    steps = [lambda: save(storage, 10, 100, 0)] * 4 + [lambda: sum(range(1000))]
    with wal.Replicator(storage.path, store), repeated(*steps):
        time.sleep(seconds)


def steady(storage, store, seconds):
    with wal.Replicator(storage.path, store, keep_s=3), repeated(lambda: save(storage, 25, 1000)):
        time.sleep(seconds)


def slow(storage, store, megabytes):
    upload(storage, store, megabytes)
    wal.restore(store, storage.path.with_name("restored"))


def measure_gaps(case, size):
    sys.path.insert(0, str(Path(__file__).parents[1]))
    from support.servers import MinIO

    logging.basicConfig(format="  logged: %(message)s")
    with tempfile.TemporaryDirectory() as root:
        server = MinIO(Path(root, "minio"))
        try:
            link = Link(server.port, 250_000 if case is slow else 10_000_000)
            store = TimedStore(link.listener.getsockname()[1])
            with wal.open_storage(Path(root, "log"), registry=wal.RecordRegistry(entry=Order))[0] as storage:
                case(storage, store, size)
        finally:
            server.kill()
    gaps, up, down = [b - a for a, b in pairwise(store.times)], link.sent["up"], link.sent["down"]
    print(f"{case.__name__} {size}: {len(gaps)} points in {sum(gaps):.1f} s, longest gap {max(gaps):.2f} s;", end=" ")
    print(f"{up / 1e6:.1f} MB up, {down / 1e6:.2f} MB down ({down / up:.1%})")


def main(case, size, root=None, step=None):
    if case not in STEPS:
        measure_gaps({each.__name__: each for each in (upload, expiry, busy, steady, slow)}[case], int(size))
        return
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
