"""
What the stores ask of their servers, checked without one.

Only the slow tests can show that a real server then keeps its data. These notice that a request has lost its safeguard.
"""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

import wal
from wal._remote.connections import Connections
from wal._remote.stores import etcd, postgres


class FakePostgres:
    """Stands in for a connection. While ``cancels`` is true, it warns that it has not waited for the standbys."""

    cancels = False
    info = SimpleNamespace(backend_pid=1)

    def __init__(self):
        self.statements, self.handlers, self.options = [], [], {}

    def connect(self, **options):
        self.options = options
        return self

    def add_notice_handler(self, handler):
        self.handlers.append(handler)

    def execute(self, statement, *arguments, **options):
        self.statements.append(statement)
        for handler in self.handlers if self.cancels and arguments else ():
            handler(SimpleNamespace(source_function="SyncRepWaitForLSN"))
        return SimpleNamespace(fetchone=lambda: (1, False), fetchall=lambda: [(1,)])

    def close(self):
        pass


@pytest.fixture
def server(monkeypatch):
    pytest.importorskip("psycopg")
    server = FakePostgres()
    server.note = postgres._Connection.note.__get__(server)
    monkeypatch.setattr(postgres._Connection, "connect", server.connect)
    return server


WRITES = {"create": lambda series: series.create(1, b"data"), "delete": lambda series: series.delete([1])}


@pytest.mark.parametrize("write", WRITES)
def test_a_write_to_postgres_commits_on_the_primary_and_waits_for_the_standbys(server, write):
    series = postgres.PostgresStore("dbname=app", "log").series("log")
    WRITES[write](series)
    assert server.options["autocommit"] and server.options["target_session_attrs"] == "read-write"
    assert "set_config('synchronous_commit', 'on', true)" in server.statements[-1]
    assert "set_config('client_min_messages', 'warning', true)" in server.statements[-1]
    assert write == "delete" or "DO UPDATE" in server.statements[-1]  # a repeated request must wait, too
    server.cancels = True
    with pytest.raises(wal.StoreUnavailableError, match="synchronous replication"):
        WRITES[write](series)


class FakeEtcd:
    """Stands in for an ``EtcdStore``, and evaluates a transaction that puts one key."""

    name, poll_s = "etcd", 1

    def __init__(self):
        self.values = {}

    def holds(self, condition):
        value = self.values.get(condition[3][0])
        if condition[2] == [1]:  # the revision of creation is 0
            return value is None
        return value is not None and (value > condition[7][0] if condition[1] == [1] else value < condition[7][0])

    def call(self, method, request):
        transaction = etcd.parse(request)
        if not all(self.holds(etcd.parse(condition)) for condition in transaction.get(1, [])):
            return {}
        put = etcd.parse(etcd.parse(transaction[2][0])[2][0])
        self.values[put[1][0]] = put[2][0]
        return {2: [1]}


def test_etcd_is_asked_to_create_an_object_once_and_only_after_the_expected_one():
    series = etcd.EtcdSeries(FakeEtcd(), "log", 1000)
    assert [series.create(1, b"bb") for _ in range(2)] == [True, False]
    assert [series.create(2, b"next", after) for after in (b"a", b"c", b"b")] == [False, False, True]


def test_two_requests_never_share_a_connection():
    connections = Connections(Mock)
    for _ in range(2):  # new connections, and then idle ones
        with connections.use() as first, connections.use() as second:
            assert first is not second
