# SPDX-License-Identifier: Apache-2.0
"""The codec behind ``JSONRecord``. It is imported on first use, so that other logs do not pay for it."""

from __future__ import annotations

from typing import Any

from ..._codec.json import JSON
from .base import LogEntry


class RecordJSON(JSON[Any]):
    """A ``JSON`` codec whose error messages refer to the registry."""

    def _declaration(self, name: str) -> str:
        if issubclass(next(iter(self._encoders)), LogEntry):
            return f"RecordRegistry(entry={' | '.join(self._names)} | {name})"
        return f"a registry with {name} in place of {self._names[0]}"
