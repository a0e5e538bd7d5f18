# SPDX-License-Identifier: Apache-2.0
"""
A value log in a store. ``wal.open``, remote storages and replicas are built on it.

Each group commit is one object, holding one batch and an ``Extent``. So the last object is enough to open the log, and
a binary search finds any value. Trimming creates an object without values that states the new start, and then deletes
what precedes it.
"""

from .cursor import StoredCursor
from .extent import KINDS, Extent
from .stored_values import StoredValues
from .writer import ValueWriter

__all__ = ["KINDS", "Extent", "StoredCursor", "StoredValues", "ValueWriter"]
