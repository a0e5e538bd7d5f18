"""
Measure the services in a real server: ``make bench OPTIONS='--tables web'``. Needs Linux and a C compiler.

Each service is an endpoint of FastAPI, under uvicorn with uvloop, in a process of its own. This process is the load
generator. It calls one server at a time for a short window, so a slow spell of the machine affects them all: first
alone, and then beside clients of an endpoint that computes. A rate is the median of three runs, as in ``sustained``.
"""

import asyncio
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack, asynccontextmanager, closing
from pathlib import Path
from statistics import median
from time import monotonic, thread_time
from typing import NamedTuple

import msgspec

from benchmarks import report, services, sustained, syncs
from benchmarks.report import rounded
from benchmarks.sustained import Setting

LEAD_IN_S, WINDOW_S, MIN_ROUNDS = 0.1, 0.4, 7
COMPUTE_S, COMPUTING_CLIENTS = 0.002, 2

UNALTERED = Setting(16, "clients", "all cores", 0)
SETTINGS = [UNALTERED, UNALTERED._replace(cores="one core"), UNALTERED._replace(sync_ms=4)]


# ----------------------------------------------------------------------------------------- in a server's process


@asynccontextmanager
async def save_nothing(path):
    async def pay():
        services.new_payment()

    yield pay


@asynccontextmanager
async def upsert_in_aiosqlite(path):
    """The job of ``Database.upsert``, with one transaction for each payment."""
    import aiosqlite

    async def pay():
        payment = services.new_payment()
        row = msgspec.json.encode({"account": payment.account, "cents": payment.cents})
        async with lock:
            await connection.execute(
                "INSERT INTO balances VALUES (?,?) ON CONFLICT (account) DO UPDATE SET cents = cents + excluded.cents",
                [payment.account, payment.cents],
            )
            await connection.execute("INSERT INTO payments (payment) VALUES (?)", [row])
            await connection.commit()

    lock = asyncio.Lock()
    with closing(services.Database(path)):
        async with aiosqlite.connect(path) as connection:
            await connection.execute("PRAGMA synchronous=FULL")
            yield pay


ENDPOINTS = {
    "saves nothing": services.Service(None, save_nothing),
    **{name: services.SERVICES[name] for name in ("save", "Batcher", "transact")},
    "aiosqlite": services.Service(None, upsert_in_aiosqlite),
    "grouped upserts": services.SERVICES["grouped upserts"],
}


def serve(name, setting, path):
    """Run a server, and print its port when its service is open."""
    import uvicorn
    from fastapi import FastAPI

    @asynccontextmanager
    async def lifespan(app):
        async with ENDPOINTS[name].in_tasks(path) as app.state.pay:
            syncs.restart(setting.sync_ms)
            print(listener.getsockname()[1], flush=True)
            yield

    app = FastAPI(lifespan=lifespan)

    @app.post("/pay")
    async def pay() -> bool:
        await app.state.pay()
        return True

    @app.post("/compute")
    async def compute() -> bool:
        end = thread_time() + COMPUTE_S
        while thread_time() < end:
            pass
        return True

    sustained.use_cores(setting)
    listener = socket.create_server(("127.0.0.1", 0))
    uvicorn.Server(uvicorn.Config(app, loop="uvloop", http="h11", log_level="error")).run([listener])


# ----------------------------------------------------------------------------------------- in the load generator


class Figures(NamedTuple):
    """The result of an endpoint, and the rate of the one that computes beside it."""

    requests_per_s: float
    median_ms: float
    computed_per_s: float

    @property
    def is_starved(self):
        """Whether most requests waited for a whole window. The rate then reflects only the length of the window."""
        return self.median_ms >= WINDOW_S * 1e3


class Window(NamedTuple):
    """When measuring started and ended, and when each request was sent and answered."""

    start: float
    end: float
    payments: list[tuple[float, float]]
    computations: list[tuple[float, float]]

    def count_answers(self, requests):
        return sum(self.start < answered <= self.end for _, answered in requests)


async def call_until(end, port, endpoint, times):
    """Be one client, which sends the next request as soon as it has an answer."""
    request = f"POST {endpoint} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 0\r\n\r\n".encode()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with closing(writer):
        while (sent := monotonic()) < end:
            writer.write(request)
            head = await reader.readuntil(b"\r\n\r\n")
            if not head.startswith(b"HTTP/1.1 200"):
                raise RuntimeError(f"{endpoint} has answered {head!r}")
            await reader.readexactly(int(re.search(rb"content-length: (\d+)", head)[1]))
            times.append((sent, monotonic()))


async def run_window(port, clients, computing_clients):
    start = monotonic() + LEAD_IN_S
    window = Window(start, start + WINDOW_S, [], [])
    await asyncio.gather(
        *(call_until(window.end, port, "/pay", window.payments) for _ in range(clients)),
        *(call_until(window.end, port, "/compute", window.computations) for _ in range(computing_clients)),
    )
    return window


def figures_of(windows):
    """Leave out the first window, which is the warm-up. An answer after the end counts only for the latency."""
    _, *later = windows
    return Figures(
        sustained.median_rate(later, lambda window: window.count_answers(window.payments)),
        median(answered - sent for each in later for sent, answered in each.payments if each.start < answered) * 1e3,
        sustained.median_rate(later, lambda window: window.count_answers(window.computations)),
    )


class Server:
    """The process of an endpoint, and its windows by the number of computing clients."""

    def __init__(self, stack, name, checkout, setting, directory, library):
        path = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=directory)), "data")
        command = [sys.executable, "-m", __name__, json.dumps([name, setting, str(path)])]
        environment = sustained.environment_for(checkout, library)
        process = stack.enter_context(subprocess.Popen(command, env=environment, stdout=subprocess.PIPE))
        stack.callback(process.kill)
        self._port = int(process.stdout.readline() or sys.exit(f"{name} has failed"))
        self._name, self._clients = name, setting.callers
        self.windows = {0: [], COMPUTING_CLIENTS: []}

    @property
    def progress(self):
        calls = sum(len(window.payments) for windows in self.windows.values() for window in windows)
        return min(len(self.windows[0]) / MIN_ROUNDS, sustained.share_of(calls, ENDPOINTS[self._name].calls))

    def take_turn(self):
        import uvloop

        for computing_clients, windows in self.windows.items():
            windows.append(uvloop.run(run_window(self._port, self._clients, computing_clients)))


def measure(subjects, setting, directory):
    """Return the figures of each title, alone and beside. ``subjects`` has the name of an endpoint and a checkout."""
    print(f"web: {setting.who}, {setting.machine}", file=sys.stderr)
    library = syncs.build(directory)
    os.sync()
    with ExitStack() as stack:
        servers = {
            title: Server(stack, name, checkout, setting, directory, library)
            for title, (name, checkout) in subjects.items()
        }
        sustained.take_turns(servers.values())
    return {title: [*map(figures_of, server.windows.values())] for title, server in servers.items()}


def figure_table(found):
    def cell(figures):
        return "starved" if figures.is_starved else f"{rounded(figures.requests_per_s)} ({rounded(figures.median_ms)})"

    lines = [
        [title, cell(alone), cell(beside), rounded(beside.computed_per_s)] for title, (alone, beside) in found.items()
    ]
    return report.markdown(["requests/s (median, ms)", "alone", "beside computing", "computing"], lines, labels=1)


if __name__ == "__main__":
    name, setting, path = json.loads(sys.argv[1])
    serve(name, Setting(*setting), Path(path))
