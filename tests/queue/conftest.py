"""``queue`` runs a test on each backend; ``local_queue`` only in a directory."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import wal


@pytest.fixture
def path(memory: Path) -> Path:
    return memory / "wal"


@pytest.fixture
def queue(backend) -> Iterator[wal.Queue[bytes]]:
    with wal.Queue(backend(), attempts=3, retry_delay_s=0) as queue:
        yield queue


@pytest.fixture
def local_queue(path: Path) -> Iterator[wal.Queue[bytes]]:
    with wal.Queue(path, attempts=3, retry_delay_s=0) as queue:
        yield queue
