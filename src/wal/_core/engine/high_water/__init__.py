# SPDX-License-Identifier: Apache-2.0
"""The files ``live`` and ``tail``, which record how far a log was written."""

from .files import add_backup_mark, is_passed, remove_high_water_mark
from .format import (
    FAILED,
    FULL,
    LIVE,
    MARK_BYTES,
    NEEDED,
    NEEDED_SHIFT,
    NOTHING,
    OPEN,
    OWNED,
    TAIL,
    UNSYNCED,
    HighWaterMark,
    HighWaterWriter,
    decode_high_water_mark,
    is_from_this_boot,
    publish_failure,
    read_high_water_mark,
)
from .live import LiveFileWriter, is_original, read_live, read_live_mark
from .tail import PublishedEnd, has_shared_writer, is_latest, published

__all__ = [
    "FAILED",
    "FULL",
    "LIVE",
    "MARK_BYTES",
    "NEEDED",
    "NEEDED_SHIFT",
    "NOTHING",
    "OPEN",
    "OWNED",
    "TAIL",
    "UNSYNCED",
    "HighWaterMark",
    "HighWaterWriter",
    "LiveFileWriter",
    "PublishedEnd",
    "add_backup_mark",
    "decode_high_water_mark",
    "has_shared_writer",
    "is_from_this_boot",
    "is_latest",
    "is_original",
    "is_passed",
    "publish_failure",
    "published",
    "read_high_water_mark",
    "read_live",
    "read_live_mark",
    "remove_high_water_mark",
]
