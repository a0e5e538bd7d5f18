"""PostgreSQL: timeouts, standbys, poolers, roles and refusals."""

from __future__ import annotations

import copy
import os
import signal
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest

import wal
from support.servers import HOST, Postgres
from support.waiting import wait_until
from wal._remote.stores.postgres import _create_table
from wal.stores import PostgresStore

psycopg = pytest.importorskip("psycopg")


@pytest.mark.posix("sending signals")
def test_a_server_that_hangs_is_not_waited_for(postgres: Postgres) -> None:
    store = postgres.store("hanging", timeout_s=0.5)
    with wal.open(store) as log:
        ((session,),) = store.run("SELECT pg_backend_pid()")
        os.kill(session, signal.SIGSTOP)
        try:
            started = time.monotonic()
            with pytest.raises(wal.WALFailedError, match="the server does not answer"):
                log.append(b"maybe")
            assert time.monotonic() - started < 2.0
        finally:
            os.kill(session, signal.SIGCONT)
    with wal.open(postgres.store("hanging")) as log:
        assert log.append(b"saved") in (1, 2)


@pytest.fixture
def slow_port(postgres: Postgres) -> Iterator[int]:
    """A port where the answers of the server come with 1 MB/s."""
    listener = socket.create_server((HOST, 0))

    def forward(source: socket.socket, target: socket.socket, pause_s: float) -> None:
        with suppress(OSError):
            while data := source.recv(10_000):
                target.sendall(data)
                time.sleep(pause_s)

    def accept() -> None:
        with suppress(OSError):
            while True:
                client, server = listener.accept()[0], socket.create_connection((HOST, postgres.port))
                threading.Thread(target=forward, args=(client, server, 0), daemon=True).start()
                threading.Thread(target=forward, args=(server, client, 0.01), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    yield listener.getsockname()[1]
    listener.close()


def test_a_long_answer_may_take_longer_than_the_timeout(postgres: Postgres, slow_port: int) -> None:
    postgres.store("slow").series("log").create(1, bytes(3_000_000))
    url = postgres.url.replace(str(postgres.port), str(slow_port))
    store = PostgresStore(url, "slow", timeout_s=1)
    assert store.series("log").read(1) == bytes(3_000_000)
    store.close()


@pytest.mark.parametrize("server", ["postgres", "pgbouncer"])
def test_a_save_is_not_acknowledged_before_a_standby_has_it(postgres, server, request):
    """Also if the session that waits for the standby ends: then the server has the value, but only this one."""
    with psycopg.connect(postgres.url, autocommit=True) as admin, ThreadPoolExecutor(1) as pool:

        def sessions(call: str = "pid") -> list[tuple[object]]:
            return admin.execute(f"SELECT {call} FROM pg_stat_activity WHERE wait_event = 'SyncRep'").fetchall()

        def commits_wait() -> bool:
            """The setting takes effect only once the checkpointer has read it, so ``SHOW`` proves nothing."""
            with psycopg.connect(postgres.url, autocommit=True) as other:
                probe = pool.submit(other.execute, "SELECT pg_logical_emit_message(true, 'probe', '')")
                wait_until(lambda: probe.done() or sessions())
                is_waiting = bool(sessions("pg_cancel_backend(pid)"))
                probe.result()
                return is_waiting

        with wal.open(request.getfixturevalue(server).store("standby")) as log:
            admin.execute("ALTER SYSTEM SET synchronous_standby_names = 'missing'")
            admin.execute("SELECT pg_reload_conf()")
            try:
                wait_until(commits_wait)
                appending = pool.submit(log.append, b"one")
                for end in "pg_terminate_backend(pid)", "pg_cancel_backend(pid)":
                    wait_until(lambda: appending.done() or sessions())
                    first = sessions("pid, query_start")
                    sessions(end)
                    wait_until(lambda first=first: appending.done() or sessions("pid, query_start") not in ([], first))
                    assert not appending.done()
            finally:
                admin.execute("ALTER SYSTEM RESET synchronous_standby_names")
                admin.execute("SELECT pg_reload_conf()")
            assert appending.result() == 1


def test_every_pooled_session_commits_synchronously_and_keeps_its_settings(pgbouncer):
    with wal.open(pgbouncer.store("pooled")) as log, psycopg.connect(pgbouncer.url, autocommit=True) as other:
        other.execute("ALTER TABLE wal_objects ADD setting text DEFAULT current_setting('synchronous_commit')")
        for _ in range(10):  # psycopg would prepare the statement after five
            with other.transaction():  # occupies a session
                log.append(b"order")
                assert other.execute("SHOW synchronous_commit", prepare=False).fetchone() == ("off",)
                assert other.execute("SHOW lock_timeout", prepare=False).fetchone() == ("0",)
        query = "SELECT setting FROM wal_objects WHERE series = 'pooled/log' AND number > 1"
        assert other.execute(query).fetchall() == [("on",)] * 10


def test_a_read_only_role_reads_and_is_refused_writes(postgres):
    with wal.open(postgres.store("viewed")) as log, psycopg.connect(postgres.url, autocommit=True) as admin:
        log.append(b"order")
        admin.execute("CREATE ROLE viewer LOGIN SUPERUSER; ALTER ROLE viewer SET default_transaction_read_only = on")
    store = PostgresStore(f"{postgres.url}?user=viewer", "viewed")
    with wal.open(store, "r") as reader:
        assert list(reader) == [(1, b"order")]
    with pytest.raises(wal.StoreRefusedError, match="read-only transaction"):
        wal.open(store)


@pytest.mark.parametrize(
    ("option", "reason"),
    [
        ("user=nobody", 'role "nobody" does not exist'),
        ("user=pg_monitor", "not permitted to log in"),
        ("dbname=nothing", 'database "nothing" does not exist'),
        ("sslmode=require", "does not support SSL"),
        ("sslmode=perhaps", "invalid sslmode"),
    ],
)
def test_a_rejected_connection_is_a_refusal(postgres, option, reason):
    with pytest.raises(wal.StoreRefusedError, match=reason):
        wal.open(PostgresStore(f"{postgres.url}?{option}", "orders", timeout_s=3))


def test_a_full_disk_is_a_refusal_and_a_deadlock_is_not(postgres):
    for state, error in ("disk_full", wal.StoreRefusedError), ("deadlock_detected", wal.StoreUnavailableError):
        with pytest.raises(error, match=state):
            postgres.store("errors").run(f"DO $$ BEGIN RAISE {state}; END $$")


def test_clients_race_to_create_the_table(postgres, effort):
    def append(store):
        with wal.open(store) as log:
            return log.append(b"first")

    stores = [PostgresStore(f"{postgres.url}?options=-csearch_path%3Drace", f"log{n}") for n in range(6)]
    with psycopg.connect(postgres.url, autocommit=True) as admin, ThreadPoolExecutor(6) as pool:
        for _ in range(effort(quick=10, full=200, deep=2000)):
            admin.execute("DROP SCHEMA IF EXISTS race CASCADE; CREATE SCHEMA race")
            assert list(pool.map(append, stores)) == [1] * 6
    for store in stores:
        store.close()


def test_a_table_that_is_not_seen_after_a_lost_race_is_looked_for_again(postgres, monkeypatch):
    attempts = [_create_table, lambda _connection: None]  # the first has lost, and still sees no table
    monkeypatch.setattr("wal._remote.stores.postgres._create_table", lambda connection: attempts.pop()(connection))
    with psycopg.connect(postgres.url, autocommit=True) as admin:
        admin.execute("DROP SCHEMA IF EXISTS race CASCADE; CREATE SCHEMA race")
    with wal.open(PostgresStore(f"{postgres.url}?options=-csearch_path%3Drace", "log")) as log:
        assert log.append(b"first") == 1 and not attempts


def test_a_copy_of_a_store_has_its_own_connections(postgres):
    query = "SELECT pg_backend_pid()"
    with closing(postgres.store("copied")) as store:
        session = store.run(query)
        with closing(copy.deepcopy(store)) as copied:
            assert copied.run(query) != session
        assert store.run(query) == session
