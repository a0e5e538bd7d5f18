"""etcd's log package, for every test here."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from interop.gowal import GoError, GoWAL, build


@pytest.fixture(scope="session")
def gowal(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The compiled ``gowal.go``. Parallel test processes share it."""
    fcntl = pytest.importorskip("fcntl", reason="posix only: the Go program is built from Debian's packages")
    shared = tmp_path_factory.getbasetemp().parent
    with (shared / "gowal.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        try:
            return build(shared)
        except GoError as error:
            pytest.skip(str(error))


@pytest.fixture
def go(gowal: Path) -> Iterator[GoWAL]:
    """A running ``gowal``."""
    go = GoWAL(gowal)
    yield go
    go.kill()
