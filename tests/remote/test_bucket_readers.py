"""Readers of a bucket leave no threads, and a listing gets past failures in whatever order the server lists."""

import asyncio
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from random import Random
from urllib.parse import parse_qs, urlsplit

import pytest

import wal
from wal._backup.replication.points import Points
from wal._remote.requests import RepeatedRequests
from wal._segments.format.checksum import extend
from wal.stores import ObjectStore

obstore = pytest.importorskip("obstore")


def request_threads():
    return [thread for thread in threading.enumerate() if thread.name.startswith(("wal-reader", "wal-restore"))]


def count(total, event):
    return total + 1


def filled(**options):
    with wal.StateMachine(store := ObjectStore("memory:///"), count, 0, snapshot_every=25, **options) as machine:
        for _ in range(30):
            machine.update(wal.Entry(wal.NEXT, b"paid") if options else b"paid")
    return store


@pytest.mark.parametrize("options", [{}, {"registry": wal.RecordRegistry()}], ids=["values", "records"])
def test_no_thread_waits_for_a_task_that_may_leave_the_history(options):
    async def main():
        async with wal.aio.StateMachine(filled(**options), count, 0, **options) as machine:
            for _ in range(2):  # the second time, the objects have been indexed
                assert [request_threads() async for _ in machine.events()] == [[]] * 30

    asyncio.run(main())


def test_no_thread_waits_for_a_reader_or_a_follower():
    with wal.open(filled(), "r") as log:
        for values in log.read(), log.follow(timeout_s=0):
            assert [request_threads() for _ in values] == [[]] * 30


def test_no_thread_waits_for_a_reader_of_blobs(memory):
    with wal.open(memory) as log, wal.Replicator(memory, store := ObjectStore("memory:///")):
        log.append(b"paid")
    points, contents = Points(store), [b"%d" % digit for digit in range(10)]
    for number, data in enumerate(contents, 1):
        points.blobs.create(number, data)
    blobs = [(number, 1, extend(0, data)) for number, data in enumerate(contents, 1)]
    assert [(data, request_threads()) for data in points.read(blobs)] == [(data, []) for data in contents]


def test_a_failed_read_follows_the_objects_before_it(monkeypatch):
    def get(bucket, path):
        if path.endswith("10"):
            raise obstore.exceptions.GenericError("status code: 503 Service Unavailable")
        return original(bucket, path)

    series, original, found = filled().series("log"), obstore.get, []
    monkeypatch.setattr(obstore, "get", get)
    with pytest.raises(wal.StoreUnavailableError):
        found.extend(number for number, _ in series.objects(1))
    assert (found, request_threads()) == ([*range(1, 10)], [])


@pytest.fixture
def throttled():
    """``throttled(numbers)`` has a server list them in this order, 100 to a page. It fails every third request."""
    keys, requests = [], []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            if self.path.endswith("/end"):
                self.send_error(404)
                return
            query = {name: value for name, [value] in parse_qs(urlsplit(self.path).query).items()}
            requests.append(query)
            position, _, after = query.get("continuation-token", f"0:{query.get('start-after', '')}").partition(":")
            rest = [key for key in keys if key > after][int(position) :]
            row = "<Contents><Key>{}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            more = f"<NextContinuationToken>{int(position) + 100}:{after}</NextContinuationToken>" if rest[100:] else ""
            status, body = 200, f"<ListBucketResult>{''.join(map(row.format, rest[:100]))}{more}</ListBucketResult>"
            if len(requests) % 3 == 0:
                status, body = 503, "<Error><Code>SlowDown</Code></Error>"
            self.send_response(status)
            self.send_header("Content-Length", len(body))
            self.end_headers()
            self.wfile.write(body.encode())

    def series(numbers):
        keys[:] = [f"backup/blobs/{number:020}" for number in numbers]
        config = {"access_key_id": "dummy", "secret_access_key": "dummy", "region": "us-east-1"}
        store = ObjectStore("s3://bucket/backup", endpoint=f"http://127.0.0.1:{server.server_port}", **config)
        return RepeatedRequests(store.series("blobs"), 5), requests

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield series
        server.shutdown()


ORDERS = {
    "sorted": list,
    "shuffled": lambda numbers: Random(1).sample(numbers, len(numbers)),
    "in sorted halves": lambda numbers: [*numbers[250:], *numbers[:250]],
}


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("method", ["each_number", "numbers"])
@pytest.mark.parametrize("step", [1, 1 << 24], ids=["consecutive", "sparse"])
@pytest.mark.parametrize("order", ORDERS)
def test_a_listing_is_complete_although_every_third_page_fails(throttled, order, step, method):
    numbers = range(step, 501 * step, step)
    series, requests = throttled(ORDERS[order](numbers))
    assert list(getattr(series, method)()) == list(numbers)
    assert len(requests) <= 12
