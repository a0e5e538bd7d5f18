# SPDX-License-Identifier: Apache-2.0
"""What ``wal`` and ``follower`` share with the other asyncio classes."""

from .batcher import Batcher as GroupSaves
from .groups import wait_for
from .opening import Opening
from .waiting import Changes, Waiting
from .worker import Worker

__all__ = ["Changes", "GroupSaves", "Opening", "Waiting", "Worker", "wait_for"]
