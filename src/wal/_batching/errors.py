# SPDX-License-Identifier: Apache-2.0
"""The errors for a call that either batcher refuses."""

from __future__ import annotations

from typing import Any

from .._core.wal import WAL
from .._errors import WALClosedError


def closed_error(log: WAL[Any, Any]) -> WALClosedError:
    return WALClosedError(f"the batcher of {log.path} is closed, or was created by the parent of this process")


def nested_call_error(log: WAL[Any, Any]) -> RuntimeError:
    return RuntimeError(
        f"a signal handler, an observer, a logging handler, or a __del__ has called the batcher of {log.path} in the"
        " middle of a call of that log; only close() can be called there"
    )
