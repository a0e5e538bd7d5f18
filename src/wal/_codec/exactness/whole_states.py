# SPDX-License-Identifier: Apache-2.0
"""
Which values of ``wal.JSON`` are the whole state of a program, and so must share no object; see ``sharing``.

If the program itself encodes a value, the class decides: a ``Snapshot`` is a whole state. The library knows better, and
sets ``checks_sharing``. An argument would not do, since the program's code may stand in between, as for encryption.
"""

from abc import ABC
from contextvars import ContextVar

checks_sharing: ContextVar[bool] = ContextVar("checks_sharing")
"""True for a new snapshot. False for entries, values, initial and upgraded states, and stored markers."""


class WholeState(ABC):  # noqa: B024
    """Stands for ``Snapshot``, which is in a higher layer, and is registered here."""
