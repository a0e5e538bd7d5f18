# SPDX-License-Identifier: Apache-2.0
"""
The steps of reading and appending, for the asyncio API, which runs some in the event loop and some in a thread.

This is all that it may use beyond the public methods.
"""

from __future__ import annotations

from typing import Any, Generic, TypeVar

from .consumer import Consumer
from .log import Log
from .log_reader import LogReader

V = TypeVar("V")


class ReadSteps(Generic[V]):
    """Of a ``LogReader``."""

    def __init__(self, log: LogReader[V]) -> None:
        self.source, self.end_before, self.cursor, self.decode = log._source, log._end_before, log._cursor, log._decode


class AppendSteps:
    """Of a ``Log``. ``commit`` and ``submit`` take encoded values, of which a group holds ``group_bytes``."""

    def __init__(self, log: Log[Any]) -> None:
        self._log = log
        self.encoder, self.group_bytes = log._encoder, log._group_bytes
        self.commit, self.submit = log._commit, log._submit

    def stop_waiting_for_space(self) -> None:
        """Make appends to a full log fail."""
        if self._log._capacity is not None:
            self._log._capacity.may_wait = False


class PollSteps:
    """Of a ``Consumer``. Values that were read count as delivered only after ``deliver``."""

    def __init__(self, consumer: Consumer[Any]) -> None:
        self._consumer = consumer
        self.source, self.read = consumer._source, consumer._read

    def deliver(self, last_index: int) -> None:
        """Let the next commit advance to this index."""
        self._consumer._delivered = last_index
