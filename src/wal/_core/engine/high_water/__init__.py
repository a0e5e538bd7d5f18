# SPDX-License-Identifier: Apache-2.0
"""The files ``live`` and ``tail``, which record how far a log was written."""

from .files import add_witness, forget_witness, is_passed
from .format import (
    FAILED,
    FULL,
    LIVE,
    NEEDED,
    NEEDED_SHIFT,
    NOTHING,
    OPEN,
    OWNED,
    TAIL,
    TAIL_BYTES,
    UNSYNCED,
    Tail,
    TailWriter,
    decode_tail,
    is_from_this_boot,
    publish_failure,
    read_tail,
)
from .live import LiveNumbers, is_original, read_live, read_live_mark
from .tail import PublishedEnd, has_shared_writer, is_latest, published

__all__ = [
    "FAILED",
    "FULL",
    "LIVE",
    "NEEDED",
    "NEEDED_SHIFT",
    "NOTHING",
    "OPEN",
    "OWNED",
    "TAIL",
    "TAIL_BYTES",
    "UNSYNCED",
    "LiveNumbers",
    "PublishedEnd",
    "Tail",
    "TailWriter",
    "add_witness",
    "decode_tail",
    "forget_witness",
    "has_shared_writer",
    "is_from_this_boot",
    "is_latest",
    "is_original",
    "is_passed",
    "publish_failure",
    "published",
    "read_live",
    "read_live_mark",
    "read_tail",
]
