# SPDX-License-Identifier: Apache-2.0
"""
Which values of ``wal.JSON`` are the whole state of a program, and so must share no object; see ``sharing``.

If the program itself encodes a value, the class decides: a ``Snapshot`` is a whole state. The library knows better, and
says so with ``encode_as``. An argument would not do, since the program's code may stand in between, as for encryption.
"""

from abc import ABC
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

checks_sharing = ContextVar[bool | None]("checks_sharing", default=None)
"""True for a new snapshot. False for entries, values, initial and upgraded states, and stored markers."""


class WholeState(ABC):  # noqa: B024
    """Stands for ``Snapshot``, which is in a higher layer, and is registered here."""


def encode_as[T](is_snapshot: bool, encode: Callable[..., T], /, *arguments: Any) -> T:
    """Call a function that encodes something, with or without the check."""
    before = checks_sharing.get()
    try:  # a Ctrl-C between ``set`` and a ``with`` would leave the check off in this thread
        checks_sharing.set(is_snapshot)
        return encode(*arguments)
    finally:
        checks_sharing.set(before)
