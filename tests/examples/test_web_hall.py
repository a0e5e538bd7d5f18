"""``examples/web/web_hall.py`` behind real servers: killed, upgraded, rolled back, deployed twice, and reloaded."""

import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import httpx
import pytest

import wal
from support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.posix("passes a socket to a server, and signals it")]

EXAMPLE = (Path(__file__).parents[2] / "examples/web/web_hall.py").read_text()


def edited(*replacements):
    source = EXAMPLE
    for old, new in replacements:
        assert old in source
        source = source.replace(old, new)
    return source


SECOND_VERSION = edited(
    ("class Hall(BaseModel):\n    guests:", "class Theater(BaseModel):\n    holders:"),
    ("hall: Hall", "hall: Theater"),
    ("Hall()", "Theater()"),
    ("Transaction[Hall", "Transaction[Theater"),
    (".guests", ".holders"),
    ("version=3", "version=4"),
)

SLOW_REQUEST = """
import asyncio, pathlib

@app.put("/slowly/{seat}")
async def book_slowly(seat: str) -> dict[str, str]:
    pathlib.Path("begun").touch()
    while not os.path.exists("continue"):
        await asyncio.sleep(0.01)
    return await book(seat, "slow")
"""


class Server:
    def __init__(self, process, client):
        self.process, self.client = process, client

    def book(self, seat, guest="ada", key=None):
        headers = {"Idempotency-Key": key} if key else {}
        return self.client.put(f"/seats/{seat}", params={"guest": guest}, headers=headers)

    def index_of(self, seat):
        return self.client.get(f"/seats/{seat}/history").json()[-1]["index"]

    def seats(self):
        return self.client.get("/seats").raise_for_status().json()

    def stop(self):
        self.process.terminate()
        self.process.wait(60)


@pytest.fixture
def serve(tmp_path, errors):
    """Start a server. Its socket listens already, so a request waits until the server is up."""

    @contextmanager
    def serve(source=EXAMPLE, *, gunicorn=False, hall="hall"):
        (tmp_path / "service.py").write_text(source)
        environment = {**os.environ, "HALL": hall, "HOME": str(tmp_path), "PYTHONDONTWRITEBYTECODE": "1"}
        environment.pop("XDG_RUNTIME_DIR", None)  # gunicorn's control socket goes there, or else under HOME
        with socket.create_server(("127.0.0.1", 0)) as listener:
            fd, url = listener.fileno(), f"http://127.0.0.1:{listener.getsockname()[1]}"
            server = f"gunicorn --worker-class asgi --bind fd://{fd}" if gunicorn else f"uvicorn --fd {fd}"
            command = [sys.executable, "-m", *server.split(), "service:app"]
            process = subprocess.Popen(
                command, cwd=tmp_path, env=environment, stderr=errors, stdout=errors, pass_fds=[fd], process_group=0
            )
        try:
            with httpx.Client(base_url=url, timeout=60, trust_env=False, headers={"Connection": "close"}) as client:
                yield Server(process, client)
        finally:
            with suppress(ProcessLookupError, PermissionError):  # macOS answers EPERM if only zombies are left
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    return serve


def test_a_kill_loses_no_confirmed_booking(serve):
    confirmed = {}

    def book(number):
        with suppress(httpx.TransportError):
            confirmed[f"A{number}"] = server.book(f"A{number}", key=f"key {number}").json()["booking"]
            if number == 60:
                server.process.kill()

    often = edited(("version=3", "version=3, snapshot_every=7"))
    with serve(often) as server, ThreadPoolExecutor(8) as pool:
        list(pool.map(book, range(300)))
    assert 50 < len(set(confirmed.values())) == len(confirmed) < 300
    with serve(often) as server:
        seats = server.seats()
        assert confirmed.keys() <= seats.keys()
        assert server.book("A1").status_code == 409
        assert server.book("A1", key="key 1").json() == {"booking": confirmed["A1"]}
        assert server.book("B1", key="key 1").status_code == 422
        assert server.client.delete("/seats/B1").status_code == 404
        assert server.client.put("/seats/B1").status_code == 422
        assert server.book("B1").is_success and server.index_of("B1") == len(seats) + 1


def test_a_repeated_cancellation_spares_the_next_guest(serve):
    with serve() as server:
        booking = server.book("A1").json()
        assert server.client.delete("/seats/A1", params=booking).is_success
        server.book("A1", guest="bob")
        assert server.client.delete("/seats/A1", params=booking).status_code == 409
        assert server.seats() == {"A1": "bob"}


def test_the_cancellation_of_a_booking_that_a_restore_has_lost_spares_the_next_guest(serve, tmp_path):
    with serve() as server:
        assert server.book("A1").is_success
        wal.Replicator(tmp_path / "hall", url := (tmp_path / "backup").as_uri()).close()
        lost = server.book("A2").json()
    wal.restore(url, tmp_path / "restored")
    with serve(hall="restored") as server:
        assert server.book("A2", guest="bob").is_success
        assert server.client.delete("/seats/A2", params=lost).status_code == 409
        assert server.seats() == {"A1": "ada", "A2": "bob"}


def test_a_booking_that_was_saved_without_an_id_is_known_by_its_index(serve, tmp_path):
    @dataclass
    class Book(wal.JSONRecord, wal.LogEntry):
        index: int
        seat: str
        guest: str
        key: str

    with wal.WAL.create(tmp_path / "hall", registry=wal.RecordRegistry(entry=Book)) as log:
        log.save(None, [Book(1, "A1", "ada", "first")])
    with serve() as server:
        assert server.book("A1", key="first").json() == {"booking": "1"}
        assert server.client.delete("/seats/A1", params={"booking": 1}).is_success


def test_a_second_version_and_a_rollback_keep_all_bookings(serve, tmp_path):
    expected = {}
    for number, source in enumerate([EXAMPLE, SECOND_VERSION, EXAMPLE]):
        with serve(source) as server:
            assert server.seats() == expected
            assert server.book(f"A{number}").is_success
            assert server.book("B").is_success
            assert server.client.delete("/seats/B").is_success
            expected[f"A{number}"] = "ada"
            history = server.client.get("/seats/B/history").json()
            assert [each["guest"] for each in history] == ["ada", None] * (number + 1)
            assert [each["index"] for each in history[:2]] == [2, 3]
            assert server.client.get("/seats/Z/history").json() == []
            server.stop()
        assert wal.Snapshotter(tmp_path / "hall").load().metadata.endswith(b" 4" if number == 1 else b" 3")
    assert "Warning" not in (tmp_path / "errors.txt").read_text()


def test_a_second_deployment_does_not_start_on_the_same_directory(serve, tmp_path):
    with serve() as first:
        assert first.book("A1").is_success
        with serve(edited(("lock_timeout_s=30", "lock_timeout_s=0.1"))) as second:
            assert second.process.wait(60) != 0
        assert "WALLockedError" in (tmp_path / "errors.txt").read_text()
        assert first.book("A2").is_success and first.index_of("A2") == 2


def test_a_second_deployment_takes_over_a_store(serve, tmp_path):
    url = (tmp_path / "store").as_uri()
    with serve(hall=url) as first:
        assert first.book("A1").is_success
        with serve(SECOND_VERSION, hall=url) as second:
            assert second.book("A2", "bob").is_success and second.index_of("A2") == 2
            assert first.book("A2").status_code == first.client.get("/seats").status_code == 500
            assert second.seats() == {"A1": "ada", "A2": "bob"}


def test_a_graceful_reload_waits_for_a_slow_request(serve, tmp_path):
    pytest.importorskip("gunicorn")
    announced = edited(
        ("    async with hall:", "    pathlib.Path(f'opening-{os.getpid()}').touch()\n    async with hall:")
    )
    with serve(announced + SLOW_REQUEST, gunicorn=True) as server, ThreadPoolExecutor(2) as pool:
        slow = pool.submit(server.client.put, "/slowly/A1")
        wait_until((tmp_path / "begun").exists)
        server.process.send_signal(signal.SIGHUP)
        wait_until(lambda: len([*tmp_path.glob("opening-*")]) == 2)
        (tmp_path / "continue").touch()
        assert slow.result().is_success and server.index_of("A1") == 1
        assert server.book("A2").is_success and server.index_of("A2") == 2
        assert server.seats() == {"A1": "slow", "A2": "ada"}
        assert len([*tmp_path.glob("opening-*")]) == 2
        assert "WALLockedError" not in (tmp_path / "errors.txt").read_text()
