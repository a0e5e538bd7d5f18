# SPDX-License-Identifier: Apache-2.0
"""Deprecated: use ``wal.Replicator`` and ``wal.restore``."""

from ._compat.archive import ArchiveVerifyReport, ObjectStore, RestoreReport, restore, verify
from ._compat.archiver import Archiver, ArchiveReport
from ._errors import CorruptionError as ArchiveDamagedError
from ._errors import StoreError as ArchiveStoreError
from ._errors import WALExistsError as ArchiveConflictError
from ._errors import WALNotFoundError as ArchiveNotFoundError

__all__ = [
    "ArchiveConflictError",
    "ArchiveDamagedError",
    "ArchiveNotFoundError",
    "ArchiveReport",
    "ArchiveStoreError",
    "ArchiveVerifyReport",
    "Archiver",
    "ObjectStore",
    "RestoreReport",
    "restore",
    "verify",
]
