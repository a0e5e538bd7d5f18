"""
What ownership costs at a distance from the store. The servers run on the loopback interface, behind delaying proxies.

    python tests/benchmarks/owners.py takeovers    of a log that is written without a break, by an opener further away
    python tests/benchmarks/owners.py listings     the same where a listing takes 2 s, and the opener is the nearer one
    python tests/benchmarks/owners.py reads        transactions of 40 threads on PostgreSQL, with passwords

With ``--against CHECKOUT``, that checkout takes turns with this one: as the owner in ``takeovers``, as the opener in
``listings``, and as the state machine in ``reads``. Each of these has a process of its own. A latency is what a proxy
adds to a round trip. After each takeover, the log must hold exactly the values that were acknowledged.
"""

import argparse
import json
import logging
import os
import queue
import socket
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from pathlib import Path
from statistics import median

import wal

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests"))

from support.servers import HOST, Etcd, MinIO, Postgres  # noqa: E402

LATENCIES_MS = {"MinIO": (30, 100), "PostgreSQL": (2, 10), "etcd": (2, 10)}
"""For each store, the latencies of the owner and of the opener."""

LISTING_S = 2.0
LISTING_LATENCIES_MS = 100, 10
"""Here, the opener arrives without a listing, so one could only delay it."""

GIVE_UP_S = 40
THREADS = 40
PASSWORD = "dummy"


class Delay:
    """Forwards connections to a local port, with half of the latency in each direction, and counts them."""

    def __init__(self, port, latency_ms):
        self.connections, self._delay_s = 0, latency_ms / 2000
        self._listener = socket.create_server((HOST, 0))
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, args=[port], daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)  # closing alone does not end ``accept`` on Linux
        self._listener.close()

    def _accept(self, port):
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                self.connections += 1
                threading.Thread(target=self._connect, args=[client, port], daemon=True).start()

    def _connect(self, client, port):
        with client, socket.create_connection((HOST, port)) as server:
            threads = []
            for source, target in (client, server), (server, client):
                source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                on_the_way = queue.SimpleQueue()
                threads.append(threading.Thread(target=self._receive, args=[source, on_the_way], daemon=True))
                threads.append(threading.Thread(target=self._deliver, args=[on_the_way, target], daemon=True))
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()

    def _receive(self, source, on_the_way):
        with suppress(OSError):
            while data := source.recv(1 << 16):
                on_the_way.put((time.monotonic() + self._delay_s, data))
        on_the_way.put(None)

    def _deliver(self, on_the_way, target):
        with suppress(OSError):
            for due, data in iter(on_the_way.get, None):
                time.sleep(max(due - time.monotonic(), 0))
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)


@contextmanager
def serving(kind):
    """Start a server, and provide its port."""
    with tempfile.TemporaryDirectory(prefix="wal-") as directory:
        os.chmod(directory, 0o755)  # PostgreSQL runs as another user
        server = {"MinIO": MinIO, "PostgreSQL": Postgres, "etcd": Etcd}[kind](Path(directory, "server"))
        try:
            if kind == "PostgreSQL":
                add_role_with_password(server, Path(directory, "server", "data", "pg_hba.conf"))
            yield int(server.endpoints[0].rpartition(":")[2]) if kind == "etcd" else server.port
        finally:
            server.kill()


def add_role_with_password(server, rules):
    import psycopg

    rules.write_text(f"host all app {HOST}/32 scram-sha-256\n{rules.read_text()}")
    with psycopg.connect(server.url, autocommit=True) as admin:
        admin.execute(f"CREATE ROLE app LOGIN SUPERUSER PASSWORD '{PASSWORD}'; SELECT pg_reload_conf()")


def connect(kind, port, name):
    if kind == "PostgreSQL":
        return wal.stores.PostgresStore(f"host={HOST} port={port} user=app password={PASSWORD} dbname=postgres", name)
    if kind == "etcd":
        return wal.stores.EtcdStore([f"{HOST}:{port}"], name)
    config = {"endpoint": f"http://{HOST}:{port}", "region": "us-east-1"}
    config |= {"access_key_id": "dummy-root", "secret_access_key": "dummy-root"}
    return wal.stores.ObjectStore(f"s3://bucket/{name}", config=config)


def slow_down_listings(store, listing_s):
    """Delay each listing of the log's objects. Its few claims are listed as quickly as ever."""
    get_series = store.series

    def series(name):
        found = get_series(name)
        if name == "log":
            numbers = found.numbers

            def slow_numbers(start=1):
                time.sleep(listing_s)
                return numbers(start)

            found.numbers = slow_numbers
        return found

    store.series = series


# ------------------------------------------------------------------------------- in processes of their own


def own(kind, port, name):
    """Append until the log is taken over. Return how many values were acknowledged."""
    with wal.open(connect(kind, port, name)) as log:
        print(flush=True)
        for index in count(1):
            try:
                assert log.append(b"%d" % index) == index
            except wal.FencedError:
                return index - 1


def take_over(kind, port, name, listing_s):
    """Open the log when a line arrives. Return how long that takes."""
    store = connect(kind, port, name)
    if listing_s:
        slow_down_listings(store, listing_s)
    print(flush=True)
    input()
    started = time.perf_counter()
    with wal.open(store):
        return time.perf_counter() - started


def transact(port, name, has_reads, seconds):
    """Return how many transactions the threads complete in a second, after a second of warming up."""

    def work(first):
        done = 0
        for turn in count(first):
            if has_reads and turn % 2:
                machine.transact(lambda tx: tx.state)
            else:
                machine.transact(lambda tx: tx.update(b"event"))
            now = time.perf_counter()
            if now > start + seconds:
                return done
            if now > start:
                done += 1

    with wal.StateMachine(connect("PostgreSQL", port, name), lambda state, event: state + 1, 0) as machine:
        start = time.perf_counter() + 1
        with ThreadPoolExecutor(THREADS) as pool:
            return sum(pool.map(work, range(THREADS))) / seconds


@contextmanager
def process(checkout, function, *arguments):
    """Start one of the functions above, with the package of a checkout."""
    paths = [str(checkout / "src"), *filter(None, [os.environ.get("PYTHONPATH")])]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(paths)}
    command = [sys.executable, __file__, "--call", json.dumps([function.__name__, *arguments])]
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as child:
        try:
            yield child
        finally:
            child.kill()


def result_of(child):
    child.wait(GIVE_UP_S)
    return json.loads(child.stdout.read())


# ------------------------------------------------------------------------------------------------ measuring

names = (f"log-{number}" for number in count())


def time_takeover(kind, port, checkouts, latencies_ms, listing_s, head_start_s):
    """Return the seconds that a takeover takes, or infinity. Both pairs are for the owner and the opener."""
    name = next(names)
    with ExitStack() as stack:
        ports = [stack.enter_context(Delay(port, latency_ms)).port for latency_ms in latencies_ms]
        opener = stack.enter_context(process(checkouts[1], take_over, kind, ports[1], name, listing_s))
        owner = stack.enter_context(process(checkouts[0], own, kind, ports[0], name))
        assert opener.stdout.readline() == owner.stdout.readline() == "\n"
        time.sleep(head_start_s)
        print(file=opener.stdin, flush=True)
        try:
            seconds = result_of(opener)
        except subprocess.TimeoutExpired:
            return float("inf")
        acknowledged = result_of(owner)
    with wal.open(connect(kind, port, name), "r") as log:
        assert list(log) == [(index, b"%d" % index) for index in range(1, acknowledged + 1)]
    return seconds


def compare_takeovers(kind, pairs, latencies_ms, listing_s, rounds):
    """Print a row for each pair of checkouts."""
    times = [[] for _ in pairs]
    with serving(kind) as port:
        for turn in range(rounds):
            head_start_s = 0.2 + turn / rounds  # spread over the second between the owner's looks for claims
            for checkouts, found in zip(pairs, times, strict=True):
                found.append(time_takeover(kind, port, checkouts, latencies_ms, listing_s, head_start_s))
    for checkouts, found in zip(pairs, times, strict=True):
        sides = (f"{label(checkout)}, {ms:g} ms" for checkout, ms in zip(checkouts, latencies_ms, strict=True))
        within = (str(sum(seconds <= limit_s for seconds in found)) for limit_s in (4, 10))
        print_row(kind, *sides, len(found), *within, f"{median(found):.2f}", f"{max(found):.2f}")


def compare_reads(checkouts, rounds, seconds):
    runs = {(checkout, has_reads): [] for checkout in checkouts for has_reads in (False, True)}
    with serving("PostgreSQL") as port:
        for _ in range(rounds):
            for (checkout, has_reads), found in runs.items():
                with Delay(port, 2) as proxy:
                    with process(checkout, transact, proxy.port, next(names), has_reads, seconds) as child:
                        found.append((result_of(child), proxy.connections))
    for checkout in checkouts:
        writes, mixed = (median(rate for rate, _ in runs[checkout, has_reads]) for has_reads in (False, True))
        connections = max(opened for _, opened in runs[checkout, True])
        print_row(label(checkout), f"{writes:,.0f}", f"{mixed:,.0f}", f"{mixed / writes:.2f}", connections)


def label(checkout):
    return "this" if checkout == ROOT else "other"


def print_row(*cells):
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def print_head(*cells):
    print_row(*cells)
    print("|---" * len(cells) + "|")


def main(arguments=None):
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("subject", choices=["takeovers", "listings", "reads"])
    parser.add_argument("--against", type=Path, metavar="CHECKOUT")
    parser.add_argument("--stores", nargs="+", choices=LATENCIES_MS, default=list(LATENCIES_MS), help="default: all")
    parser.add_argument("--rounds", type=int, help="default: 20 for takeovers, otherwise 5")
    parser.add_argument("--latencies", type=float, nargs=2, metavar=("OWNER", "OPENER"), help="of a takeover, in ms")
    parser.add_argument("--seconds", type=float, default=3, help="of each run of reads; default: 3")
    chosen = parser.parse_args(arguments)
    if chosen.against and not (chosen.against / "src" / "wal").is_dir():
        parser.error(f"{chosen.against} has no src/wal")
    checkouts = [ROOT, chosen.against] if chosen.against else [ROOT]
    if chosen.subject == "reads":
        print_head("checkout", "writes alone, /s", "half reads, /s", "ratio", "connections opened")
        compare_reads(checkouts, chosen.rounds or 5, chosen.seconds)
        return
    print_head("store", "owner", "opener", "takeovers", "within 4 s", "within 10 s", "median, s", "longest, s")
    for kind in chosen.stores:
        if chosen.subject == "takeovers":
            pairs = [(checkout, ROOT) for checkout in checkouts]
            compare_takeovers(kind, pairs, chosen.latencies or LATENCIES_MS[kind], 0, chosen.rounds or 20)
        else:
            pairs = [(checkouts[-1], checkout) for checkout in checkouts]
            compare_takeovers(kind, pairs, chosen.latencies or LISTING_LATENCIES_MS, LISTING_S, chosen.rounds or 5)


if __name__ == "__main__":
    if sys.argv[1:2] == ["--call"]:
        logging.disable()  # the owners that are replaced say so
        function, *values = json.loads(sys.argv[2])
        print(json.dumps({"own": own, "take_over": take_over, "transact": transact}[function](*values)))
    else:
        main()
