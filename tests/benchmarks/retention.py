"""
What it takes to delete expired restore points from ``minio`` on the loopback interface.

    python tests/benchmarks/retention.py COUNT    at least 5000 points, so that each replicator has some to delete

One key in 150 fails, and so does one request in 150, starting with the second. The first replicator is killed before it
learns that its second slice is gone. The next is closed during a slice, and the last one finishes. The log is idle, so
no new point records their progress. Memory is the peak that ``tracemalloc`` sees in a replicator's process.
"""

import http.client
import re
import subprocess
import sys
import tempfile
import threading
import time
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import obstore

import wal

FAILURE_EVERY = 150


def connect(port, url="s3://bucket/log"):
    config = {"endpoint": f"http://127.0.0.1:{port}", "region": "us-east-1"}
    return wal.stores.ObjectStore(url, config=config, access_key_id="dummy-root", secret_access_key="dummy-root")


class Proxy(ThreadingHTTPServer):
    """Passes requests on, except for the deletions that fail. ``on_slice`` runs before a large one is answered."""

    def __init__(self, port):
        super().__init__(("127.0.0.1", 0), Handler)
        self.port, self.bucket = port, connect(port, "s3://bucket")._bucket
        self.keys = self.requests = 0
        self.on_slice = lambda: None
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request, address):
        if not isinstance(sys.exception(), ConnectionError):  # a killed client
            super().handle_error(request, address)

    def delete(self, keys):
        first, self.keys, self.requests = self.keys + 1, self.keys + len(keys), self.requests + 1
        if self.requests % FAILURE_EVERY == 2:
            return 503, "<Error><Code>SlowDown</Code></Error>"
        failed = {key for number, key in enumerate(keys, first) if number % FAILURE_EVERY == 0}
        obstore.delete(self.bucket, [key for key in keys if key not in failed])
        if len(keys) > 500:
            self.on_slice()
        error = "<Error><Key>{}</Key><Code>InternalError</Code><Message>Try again</Message></Error>"
        results = ((error if key in failed else "<Deleted><Key>{}</Key></Deleted>").format(key) for key in keys)
        return 200, f"<DeleteResult>{''.join(results)}</DeleteResult>"


class Handler(BaseHTTPRequestHandler):
    def forward(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.command == "POST":
            status, text = self.server.delete(re.findall("<Key>(.*?)</Key>", body.decode()))
            data, headers = text.encode(), {}
        else:
            server = http.client.HTTPConnection("127.0.0.1", self.server.port)
            server.request(self.command, self.path, body, dict(self.headers))
            response = server.getresponse()
            status, data = response.status, response.read()
            headers = {name: response.headers[name] for name in ("ETag", "Last-Modified", "Content-Range")}
            server.close()
        self.send_response(status)
        for name, value in (headers | {"Content-Length": len(data)}).items():
            if value is not None:
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)

    do_GET = do_PUT = do_POST = forward

    def log_message(self, *_):
        pass


def add_points(path, store, count):
    """Make the points in memory, and upload them side by side, which is many times faster."""
    memory = wal.stores.MemoryStore()
    with wal.open(path, sync=False) as log:
        with wal.Replicator(path, memory, interval_s=1e6) as replicator:
            for _ in range(count):
                log.append(bytes(100))
                replicator.sync()
        log.append(b"for the point that expires the others")
    with ThreadPoolExecutor(8) as pool:
        for name in "log", "claims", "blobs":
            assert all(pool.map(store.series(name).create, *zip(*memory.series(name).objects(1), strict=True)))


def replicate(path, port):
    """Run a replicator until a line arrives."""
    store, start = connect(port), wal.Replicator
    tracemalloc.start()
    with start(path, store, keep_s=0):
        input()
        started = time.perf_counter()
    print(f"close took {time.perf_counter() - started:.2f} s, memory {tracemalloc.get_traced_memory()[1] / 1e6:.2f} MB")


def measure(path, port, count):
    def start():
        command = [sys.executable, __file__, "replicate", path, str(proxy.server_port)]
        return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)

    def kill():
        if next(slices) == 2:
            child.kill()

    def close():
        if not closed_at:
            closed_at.append(proxy.keys)
            child.stdin.write("\n")
            time.sleep(0.2)  # for the line to arrive while the slice is still under way

    def stored():
        return {(name, number) for name in ("log", "blobs") for number in store.series(name).numbers()}

    add_points(path, store := connect(port), count)
    before, proxy, started = stored(), Proxy(port), time.perf_counter()
    slices, closed_at, proxy.on_slice = iter(range(1, count)), [], kill
    with start() as child:
        child.wait()
    print(f"killed after {proxy.keys:,} keys")
    proxy.on_slice = close
    with start() as child:
        print(f"closed during a slice: {child.stdout.read().strip()}, {proxy.keys - closed_at[0]:,} more keys sent")
    proxy.on_slice = lambda: None
    with start() as child:
        last_expired = (count - 1) // 256 * 256  # the points since the last base stay
        while store.series("log").read(last_expired) is not None:
            time.sleep(0.1)
        print("finished:", child.communicate("\n")[0].strip())
    after, seconds = stored(), time.perf_counter() - started
    deleted = len(before - after)
    print(f"{deleted:,} objects deleted and {len(after):,} left after {seconds:.0f} s;", end=" ")
    print(f"{proxy.keys:,} keys sent ({proxy.keys / deleted:.2f} times as many) in {proxy.requests} requests")
    wal.restore(store, path.with_name("restored"))
    with wal.open(path, "r") as log, wal.open(path.with_name("restored"), "r") as restored:
        assert list(restored) == list(log)


def main(count):
    sys.path.insert(0, str(Path(__file__).parents[1]))
    from support.servers import MinIO

    with tempfile.TemporaryDirectory() as root:
        server = MinIO(Path(root, "minio"))
        try:
            measure(Path(root, "log"), server.port, count)
        finally:
            server.kill()


if __name__ == "__main__":
    replicate(*sys.argv[2:]) if sys.argv[1] == "replicate" else main(int(sys.argv[1]))
