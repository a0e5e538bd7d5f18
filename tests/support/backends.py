"""
Fixtures that run a test once per backend.

``backend`` covers a local directory and an in-memory store. ``any_backend`` adds the stores that need a disk or a
server. Calling either returns the same location each time, as another process would see it::

    with wal.open(backend()) as log: ...
"""

import itertools
import os
import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest

from support.servers import S3, Azurite, Etcd, PgBouncer, Postgres
from wal.stores import DirectoryStore, MemoryStore, Store

_names = (f"backend-{number}" for number in itertools.count())


class Backend:
    def __init__(self, request):
        self.kind = request.param
        self.is_local = self.kind == "local"
        self._request = request
        self._name = next(_names)
        self._memory = MemoryStore()
        self._path = request.getfixturevalue("memory") / "log"
        self._server = request.getfixturevalue(self.kind) if self.kind in ("etcd", "postgres", "s3") else None

    def __call__(self):
        if self.is_local:
            return self._path
        if self.kind == "memory":
            return self._memory
        if self.kind == "directory":
            return DirectoryStore(self._path)
        store = self._server.store(self._name, poll_s=0.05)
        self._request.addfinalizer(store.close)
        return store


@pytest.fixture(params=["local", "memory"])
def backend(request):
    return Backend(request)


@pytest.fixture(params=["local", "memory", "directory", "etcd", "postgres", "s3"])
def any_backend(request):
    return Backend(request)


def running(kind, *arguments):
    if kind.missing:
        pytest.skip(kind.missing)
    with tempfile.TemporaryDirectory(prefix="wal-", ignore_cleanup_errors=True) as directory:
        os.chmod(directory, 0o755)  # PostgreSQL runs as another user
        server = kind(Path(directory, "server"), *arguments)
        yield server
        server.kill()


@pytest.fixture(scope="session")
def etcd():
    yield from running(Etcd)


@pytest.fixture(scope="session")
def postgres():
    yield from running(Postgres)


@pytest.fixture(scope="session")
def s3():
    yield from running(S3)


@pytest.fixture(scope="session")
def azure():
    yield from running(Azurite)


@pytest.fixture(scope="session")
def pgbouncer(postgres):
    """A pooler for a database that commits asynchronously and hides warnings by default."""
    with pytest.importorskip("psycopg").connect(postgres.url, autocommit=True) as admin:
        admin.execute("CREATE DATABASE pooled")
        admin.execute("ALTER DATABASE pooled SET synchronous_commit = off")
        admin.execute("ALTER DATABASE pooled SET client_min_messages = error")
    yield from running(PgBouncer, postgres)


@pytest.fixture(params=["directory", "etcd", "postgres", "s3"])
def open_store(request: pytest.FixtureRequest, tmp_path: Path) -> Callable[[], Store]:
    """Each call returns the same place, as another process would see it."""
    name = next(_names)
    if request.param == "directory":
        return lambda: DirectoryStore(tmp_path / name)
    server = request.getfixturevalue(request.param)

    def open() -> Store:
        store: Store = server.store(name)
        request.addfinalizer(store.close)
        return store

    return open
