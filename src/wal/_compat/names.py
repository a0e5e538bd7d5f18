# SPDX-License-Identifier: Apache-2.0
"""Deprecated module attributes."""

import sys
from typing import Any

from .._deprecation import warn
from .._errors import OperationalError, UsageError
from .._segment.checksum import extend
from . import inspection


class NotReadError(UsageError):
    """Never raised: an open log is always ready for appending."""


def crc_backend() -> str:
    if extend.__module__.startswith("google_crc32c"):
        return "google-crc32c"
    return "crcmod" if "crcmod._crcfunext" in sys.modules else "crcmod (pure Python)"


_RENAMED = {
    "AsyncReadWAL": "AsyncOpenedLog",
    "CRCMismatchError": "CorruptionError",
    "ClusterUnavailableError": "StoreUnavailableError",
    "GroupCommit": "Commit",
    "IndexGapError": "CorruptionError",
    "MetadataConflictError": "CorruptionError",
    "NoSnapshotError": "SnapshotNotFoundError",
    "QuotaExceededError": "StoreRefusedError",
    "ReadWAL": "OpenedLog",
    "RequestTooLargeError": "EntryTooLargeError",
    "SegmentCut": "Rotation",
    "SegmentGapError": "CorruptionError",
    "SnapshotOutOfDateError": "IndexOrderError",
    "SnapshotTooLargeError": "EntryTooLargeError",
    "UnknownRecordError": "CorruptionError",
}
_ADAPTED = {
    "LogSurvey": (inspection.LogSurvey, "use wal.LogReport"),
    "NotReadError": (NotReadError, "it is never raised"),
    "RepairPlan": (inspection.RepairPlan, "use wal.RepairReport"),
    "SegmentSurvey": (inspection.SegmentSurvey, "use wal.SegmentReport"),
    "VerifyReport": (inspection.VerifyReport, "use wal.LogReport"),
    "WALEnvironmentError": (OperationalError, "use wal.WALError"),
    "WALUsageError": (UsageError, "use wal.WALError"),
    "__compiled__": (False, "wal is pure Python"),
    "crc_backend": (crc_backend, "the fastest implementation is selected automatically"),
    "plan_repair": (inspection.plan_repair, "use wal.repair(dry_run=True)"),
    "raw_records": (inspection.raw_records, "use wal.salvage()"),
    "survey": (inspection.survey, "use wal.inspect()"),
}


def lookup(module: str, name: str) -> Any:
    if name in _RENAMED:
        value, advice = getattr(sys.modules[module], _RENAMED[name]), f"use {module}.{_RENAMED[name]}"
    else:
        value, advice = _ADAPTED[name]
    warn(f"{module}.{name}", advice)
    return value
