"""A reader that ``gunicorn --preload`` opens once, and that three forked workers use."""

import json
import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest

from support.logs import HANG
from support.shop_kinds import both_kinds, open_owner
from support.shops import order, place
from support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.posix("gunicorn forks")]

WORKERS = 3

SERVICE = f"""
import json, multiprocessing, os
from support.shop_kinds import count_orders, open_reader

reader, opener = open_reader("shop", os.environ["KIND"]), os.getpid()
all_workers = multiprocessing.get_context("fork").Barrier({WORKERS})

def app(environ, start_response):
    all_workers.wait()  # so that no worker takes two of the requests
    answer = dict(worker=os.getpid(), opener=opener, orders=reader.peek(count_orders))
    start_response("200 OK", [])
    return [json.dumps(answer).encode()]
"""


@contextmanager
def serving(directory, kind):
    """Yield the master's process ID and the port. The socket listens already, so a request waits for the workers."""
    pytest.importorskip("gunicorn")
    (directory / "service.py").write_text(SERVICE)
    environment = {**os.environ, "KIND": kind, "HOME": str(directory)}
    environment.pop("XDG_RUNTIME_DIR", None)  # gunicorn's control socket goes there, or else under HOME
    with socket.create_server(("127.0.0.1", 0)) as listener:
        fd, port = listener.fileno(), listener.getsockname()[1]
        options = f"--preload --workers {WORKERS} --timeout 0 --bind fd://{fd}".split()
        command = [sys.executable, "-m", "gunicorn", *options, "--pythonpath", Path(__file__).parents[2], "service:app"]
        master = subprocess.Popen(command, cwd=directory, env=environment, pass_fds=[fd], process_group=0)
    try:
        yield master.pid, port
    finally:
        with suppress(ProcessLookupError, PermissionError):  # macOS answers EPERM if only zombies are left
            os.killpg(master.pid, signal.SIGKILL)
        master.wait()


def ask(port):
    with closing(HTTPConnection("127.0.0.1", port, timeout=HANG)) as connection:
        connection.request("GET", "/")
        return json.load(connection.getresponse())


def is_gone(process):
    try:
        os.kill(process, 0)
    except ProcessLookupError:
        return True
    return False


@both_kinds
def test_each_worker_sees_every_acknowledged_event(memory, kind):
    def check_all_workers(orders):
        answers = list(pool.map(ask, [port] * WORKERS))
        assert [(answer["opener"], answer["orders"]) for answer in answers] == [(master, orders)] * WORKERS
        workers = {answer["worker"] for answer in answers}
        assert len(workers - {master}) == WORKERS
        return workers

    with (
        open_owner(memory / "shop", kind, keep_events=False, snapshot_every=10) as owner,
        serving(memory, kind) as (master, port),
        ThreadPoolExecutor(WORKERS) as pool,
    ):
        check_all_workers(0)
        for orders in range(2, 42, 2):
            owner.transact(place, 1, 1)
            check_all_workers(orders)
        owner.close()
        killed = check_all_workers(40).pop()
        os.kill(killed, signal.SIGKILL)  # its successor starts with the master's state, from before the first order
        with open_owner(memory / "shop", kind) as successor:
            successor.update(order())
            wait_until(is_gone, killed)
            assert killed not in check_all_workers(41)
