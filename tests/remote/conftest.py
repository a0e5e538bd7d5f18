"""One server of each kind, started when the first test needs it."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from support.backends import azure, pgbouncer  # noqa: F401  # fixtures
from support.servers import Etcd
from wal.stores import DirectoryStore, Store

_names = (f"values-{number}" for number in itertools.count())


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


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Etcd]:
    """Three members."""
    if Etcd.missing:
        pytest.skip(Etcd.missing)
    cluster = Etcd(tmp_path / "etcd", members=3)
    yield cluster
    cluster.kill()
