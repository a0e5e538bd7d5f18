"""The programs of docs/recipes.md: each one is killed while it works, and must lose nothing."""

from __future__ import annotations

import json
import os
import re
import signal
import socket
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

import httpx
import pytest

import wal
from support.commands import run
from support.pages import EXAMPLES
from support.waiting import wait_until

KILLS = pytest.mark.posix("kills a process group")


@pytest.fixture(autouse=True)
def _in_an_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@contextmanager
def running(*arguments: object, output: str = "output.txt") -> Iterator[subprocess.Popen[bytes]]:
    """Run Python with an example until the block ends, and then kill it and its children."""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    with open(output, "ab") as file:
        command = [sys.executable, *map(str, arguments)]
        process = subprocess.Popen(command, env=environment, stdout=file, start_new_session=True)
    try:
        yield process
    finally:
        kill(process)
        process.wait()


def kill(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError, PermissionError):  # it has ended; macOS answers EPERM if only zombies are left
        os.killpg(process.pid, signal.SIGKILL)


class Service(ThreadingHTTPServer):
    """Another service. It has all requests that it has accepted; every third one fails."""

    def __init__(self) -> None:
        self.accepted: list[tuple[str, bytes]] = []
        self.requests = 0
        super().__init__(("localhost", 0), Request)
        Thread(target=self.serve_forever, args=(0.01,)).start()

    @property
    def url(self) -> str:
        return f"http://localhost:{self.server_port}"

    def __exit__(self, *error: Any) -> None:
        self.shutdown()
        super().__exit__(*error)


class Request(BaseHTTPRequestHandler):
    server: Service

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.requests += 1
        fails = self.server.requests % 3 == 0
        if not fails:
            self.server.accepted.append((self.path, body))
        self.send_response(503 if fails else 200)
        self.end_headers()

    do_PUT = do_POST

    def log_message(self, *_: object) -> None:
        pass


@KILLS
@pytest.mark.proof
def test_every_email_that_the_web_service_has_accepted_is_sent() -> None:
    with socket.create_server(("localhost", 0)) as free:
        port = free.getsockname()[1]
    server = "-m", "uvicorn", "web_jobs:app", "--workers", 3, "--port", port, "--log-level", "critical"
    worker = EXAMPLES["web_jobs.py"]
    client = httpx.Client()

    def accepts(number: int) -> bool:
        try:
            email = {"to": f"user {number}", "text": "hello"}
            return client.post(f"http://localhost:{port}/emails", json=email).is_success
        except httpx.HTTPError:
            return False

    def sent() -> set[int]:
        return {int(number) for number in re.findall(r"user (\d+)", Path("sent.txt").read_text())}  # threads mix lines

    with running(*server) as web, running(worker, output="sent.txt") as sender, ThreadPoolExecutor(8) as pool:
        wait_until(accepts, 0)
        accepted = set()
        for number, is_accepted in enumerate(pool.map(accepts, range(1, 301)), 1):
            if number == 50:
                kill(sender)
            if number == 100:
                kill(web)
            if is_accepted:
                accepted.add(number)
    client.close()
    assert 50 < len(accepted) < 300

    with running(worker, output="sent.txt"):
        wait_until(lambda: accepted <= sent())


@KILLS
@pytest.mark.proof
def test_every_order_reaches_the_database_and_the_warehouse() -> None:
    from deliver import Order

    with wal.open("orders", codec=wal.JSON(Order)) as log:
        log.extend([Order(f"key-{number:02}", "lamp", number) for number in range(1, 21)])

    def saved() -> list[tuple[str, str, int]]:
        with closing(sqlite3.connect("shop.db")) as database:
            if not database.execute("SELECT * FROM sqlite_master").fetchall():
                return []
            return database.execute("SELECT * FROM orders").fetchall()

    for most in 8, 20:
        with running(EXAMPLES["deliver.py"], "database"):
            wait_until(lambda most: len(saved()) >= most, most)
    assert sorted(saved()) == [(f"key-{number:02}", "lamp", number) for number in range(1, 21)]

    with Service() as warehouse:
        for _ in range(3):  # it ends at the first error, which is every third call
            command = [sys.executable, str(EXAMPLES["deliver.py"]), "warehouse", warehouse.url]
            subprocess.run(command, stderr=subprocess.DEVNULL)
        assert [path for path, _ in warehouse.accepted] == [f"/orders/key-{number:02}" for number in range(1, 7)]


@KILLS
@pytest.mark.proof
def test_a_log_is_shipped_in_batches_without_gaps() -> None:
    with wal.open("events") as log:
        log.extend([b"event %d" % number for number in range(1, 3001)])

    def shipped() -> list[str]:
        return [*dict.fromkeys(event for _, body in service.accepted for event in json.loads(body))]

    with Service() as service:
        for most in 1, 1001, 3000:
            with running(EXAMPLES["ship.py"], service.url):
                wait_until(lambda most: len(shipped()) >= most, most)
        assert shipped() == [f"event {number}" for number in range(1, 3001)]


@KILLS
@pytest.mark.proof
def test_an_absent_collector_costs_no_spans() -> None:
    from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor
    from telemetry import DiskExporter

    provider = TracerProvider()
    provider.add_span_processor(BatchSpanProcessor(DiskExporter("spans")))
    for number in range(100):
        with provider.get_tracer("shop").start_as_current_span(f"order {number}"):
            provider.force_flush()
    provider.shutdown()

    def names() -> list[str]:
        requests = [ExportTraceServiceRequest.FromString(body) for _, body in collector.accepted]
        scopes = [scope for request in requests for spans in request.resource_spans for scope in spans.scope_spans]
        return [span.name for scope in scopes for span in scope.spans]

    with Service() as collector, running(EXAMPLES["telemetry.py"], f"{collector.url}/v1/traces"):
        wait_until(lambda: len(names()) >= 100)
        assert names() == [f"order {number}" for number in range(100)]


@pytest.mark.slow(everywhere=True)
def test_a_log_is_read_after_its_types_have_changed() -> None:
    for program, output in ("bank.py", ""), ("bank_later.py", "{'ada': 350, 'bob': 50}\n"):
        assert subprocess.check_output([sys.executable, EXAMPLES[program]], text=True) == output


SELLER = """
import os
from shared_state import Stock
stock = Stock("stock", snapshot_every=7)
try:
    while True:
        stock.change("lamp", -1)
        os.write(1, b".")
except ValueError:
    stock.close()
"""


@KILLS
@pytest.mark.proof
def test_processes_that_share_a_stock_sell_each_item_once() -> None:
    from shared_state import Stock

    def sold() -> int:
        return Path("output.txt").stat().st_size

    with closing(Stock("stock")) as stock:
        stock.change("lamp", 10**6)
        for _ in range(3):
            with running("-c", SELLER), running("-c", SELLER), running("-c", SELLER):
                wait_until(lambda most: sold() >= most, sold() + 100)
        stock.change("chair", 1)  # settles a save that the last kill interrupted
        left = stock.count("lamp")
        assert 0 <= 10**6 - left - sold() <= 9  # each kill can take one acknowledgment

        stock.change("lamp", 200 - left)
        before = sold()
        with running("-c", SELLER) as first, running("-c", SELLER) as second, running("-c", SELLER) as third:
            assert [seller.wait() for seller in (first, second, third)] == [0, 0, 0]
        assert (sold() - before, stock.count("lamp")) == (200, 0)

    with closing(Stock("stock")) as stock:
        assert (stock.count("lamp"), stock.count("chair")) == (0, 1)


def test_a_failed_snapshot_does_not_make_a_change_of_stock_look_failed(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    from shared_state import Stock

    def fail(*_: object) -> None:
        raise OSError("the disk is full")

    monkeypatch.setattr(wal.Snapshotter, "save", fail)
    with closing(Stock("stock", snapshot_every=1)) as stock:
        stock.change("lamp", 5)
        assert (stock.count("lamp"), "the disk is full" in caplog.text) == (5, True)


@pytest.mark.parametrize("lines", range(1, 5))
def test_an_interrupt_does_not_make_a_stock_count_a_change_twice(lines: int) -> None:
    from shared_state import Stock

    def interrupt(frame: Any, event: str, _: object) -> Any:
        nonlocal lines
        lines -= event == "line"
        if not lines:
            raise KeyboardInterrupt
        return interrupt if frame.f_code.co_name == "_replay" else None

    with closing(Stock("stock")) as stock:
        stock.change("lamp", 5)
        previous = sys.gettrace()
        sys.settrace(interrupt)
        try:
            with pytest.raises(KeyboardInterrupt):
                stock.count("lamp")
        finally:
            sys.settrace(previous)
        assert stock.count("lamp") == 5


def test_an_idle_stock_and_a_backup_continue_from_a_snapshot() -> None:
    from shared_state import Stock

    with closing(Stock("stock", snapshot_every=50)) as busy, closing(Stock("stock")) as idle:
        for _ in range(200):
            busy.change("lamp", 1)
        assert wal.Snapshotter("stock").indexes() == [200, 150]
        with wal.open("stock") as log:
            assert log.trim(before=201) == 201  # the recipe's own trims need a full segment
        busy.change("lamp", 10)
        with pytest.raises(ValueError, match="not enough"):
            idle.change("lamp", -211)
        assert idle.count("lamp") == 210

    assert run("copy", "stock", "backup")[0] == 0
    with closing(Stock("backup")) as restored:
        assert restored.count("lamp") == 210
