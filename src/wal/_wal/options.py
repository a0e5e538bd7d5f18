# SPDX-License-Identifier: Apache-2.0
"""The options of a ``WAL``, their defaults, and their validation."""

from __future__ import annotations

from typing import TypedDict

from .._disk.files import OPERATING_SYSTEM, FileSystem
from .._engine.observer import Observer
from .._options import flag, integer

SEGMENT_BYTES = 64_000_000
MIN_SEGMENT_BYTES = 4096
MAX_RECORD_BYTES = 10_000_000


class Options(TypedDict, total=False):
    """The keyword options of ``read_wal``, ``WAL.create``, and ``WAL.open``. ``None`` selects the default."""

    sync: bool | None
    """``False`` skips the sync of each save. Saves then survive a process crash, but not a power failure."""
    packed: bool | None
    """``True`` creates the log in the faster packed format, which Go cannot read. An existing log keeps its format."""
    segment_bytes: int | None
    """The size at which a new segment is started: 64 MB by default, and at least 4,096."""
    max_record_bytes: int | None
    """The largest record to accept: 10 MB by default, and at most 256 MB. Go readers accept up to 10 MiB."""
    save_marks: bool | None
    """``False`` writes exactly etcd's bytes, and gives up atomic saves. Ignored for a log that Go cannot read."""
    observer: Observer | None
    """Receives commits, rotations, repairs, and failures."""
    fs: FileSystem | None
    """The file system, such as a ``wal.testing.SimulatedDisk``."""


class Settings:
    """Validated ``Options``, with the defaults filled in."""

    def __init__(
        self,
        *,
        sync: bool | None = None,
        packed: bool | None = None,
        segment_bytes: int | None = None,
        max_record_bytes: int | None = None,
        save_marks: bool | None = None,
        observer: Observer | None = None,
        fs: FileSystem | None = None,
    ) -> None:
        if not isinstance(observer, Observer | None):
            raise TypeError(f"{observer!r} is not an Observer")
        self.sync = flag("sync", sync, default=True)
        self.packed = flag("packed", packed, default=False)
        self.segment_bytes = _size("segment_bytes", segment_bytes, SEGMENT_BYTES, MIN_SEGMENT_BYTES)
        self.max_record_bytes = _size("max_record_bytes", max_record_bytes, MAX_RECORD_BYTES, 1)
        self.save_marks = flag("save_marks", save_marks, default=True)
        self.observer = observer
        self.fs = OPERATING_SYSTEM if fs is None else fs


def _size(name: str, value: float | None, default: int, minimum: int) -> int:
    if isinstance(value, float) and value >= 0:  # such as a quotient, or infinity
        value = int(min(value, 2**63))
    return default if value is None else integer(name, value, minimum=minimum)
