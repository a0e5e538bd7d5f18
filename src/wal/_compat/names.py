# SPDX-License-Identifier: Apache-2.0
"""Deprecated names, methods and properties whose adapters take only a few lines."""

import asyncio
import sys
from typing import Any

import wal

from .._core.segment.checksum import extend
from .._errors import UsageError


class NotReadError(UsageError):
    """Never raised: an open log is always ready for appending."""


def crc_backend() -> str:
    if extend.__module__.startswith("google_crc32c"):
        return "google-crc32c"
    return "crcmod" if "crcmod._crcfunext" in sys.modules else "crcmod (pure Python)"


def read_all(log: Any) -> Any:
    return _reader(log).read_all()


def replay(log: Any) -> Any:
    return iter(_reader(log))


def _reader(log: Any) -> Any:
    if log.closed:
        raise wal.WALClosedError(f"{log.path} is closed")
    return wal.WALReader(log.path, log._backend.opened_at, registry=log.registry, fs=log._backend.settings.fs)


def stop(follower: Any) -> None:
    follower._stopping = asyncio.ensure_future(follower.close())  # first, since another thread is refused
    follower._batch = iter(())


has_state = property(lambda log: wal.inspect(log.path, fs=log._backend.settings.fs).state is not None)
last_index = property(lambda report: wal.WALReader(report.path).last_index)
