"""One server of each kind, started when the first test needs it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from support.backends import azure, pgbouncer  # noqa: F401  # fixtures
from support.servers import Etcd


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Etcd]:
    """Three members."""
    if Etcd.missing:
        pytest.skip(Etcd.missing)
    cluster = Etcd(tmp_path / "etcd", members=3)
    yield cluster
    cluster.kill()
