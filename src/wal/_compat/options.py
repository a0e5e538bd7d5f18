# SPDX-License-Identifier: Apache-2.0
"""Deprecated arguments for opening and writing a log."""

from collections.abc import Callable
from functools import partial
from typing import Any

import wal

from .._deprecation import has_legacy_callbacks, warn
from .retention import SegmentRetention, release

_IGNORED = ("index_entries", "max_pending_bytes", "slow_sync_s", "zero_ahead_bytes")


def open_log(function: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
    if "segment_size" in options:
        if "segment_bytes" in options:
            raise TypeError("pass either segment_bytes or its deprecated name segment_size")
        warn("segment_size=", "use segment_bytes=")
        options["segment_bytes"] = options.pop("segment_size")
    for name in _IGNORED:
        if name in options:
            warn(f"{name}=", "it has no effect")
            del options[name]
    if has_legacy_callbacks(options.get("observer")):
        warn("Observer.synced() or cut()", "use committed() or rotated()")
        options["observer"] = _ObserverAdapter(options["observer"])
    retention = options.get("retention")
    if not isinstance(retention, SegmentRetention):
        return function(*args, **options)
    storage, recovered = function(*args, **options | {"retention": None})
    if not isinstance(storage, wal.FileStorage):
        storage.close()
        raise ValueError("Retention(segments=, archived=) applies to directories only")
    vars(storage)["release"] = partial(release, storage, retention, options.get("observer"))
    return storage, recovered


def save_snap(method: Callable[..., None], storage: Any, snapshot: Any, marker: Any) -> None:
    warn("a positional marker in save_snap()", "use marker=")
    method(storage, snapshot, marker=marker)


def wrap_log(init: Callable[..., None], self: Any, log: Any, *, max_pending_bytes: int = 0) -> None:
    from .._aio.worker import Worker

    warn("AsyncWAL(log)", "use AsyncWAL.create() or AsyncWAL.open()")
    try:
        worker = Worker(log.path)
    except RuntimeError as error:
        raise RuntimeError("AsyncWAL(log) needs a running event loop; use await AsyncWAL.open(path)") from error
    worker._release = log.close
    init(self, worker, log)


class _ObserverAdapter(wal.Observer):
    """Forwards every event, and also calls ``synced`` and ``cut``."""

    def __init__(self, observer: Any) -> None:
        self._observer = observer
        for name in "repaired", "failed", "purged", "saved_snapshot":
            setattr(self, name, getattr(observer, name))

    def committed(self, commit: wal.Commit) -> None:
        try:
            if commit.sync_s and hasattr(self._observer, "synced"):
                self._observer.synced(commit.sync_s)
        finally:
            self._observer.committed(commit)

    def rotated(self, rotation: wal.Rotation) -> None:
        self._observer.rotated(rotation)
        if hasattr(self._observer, "cut"):
            self._observer.cut(rotation)
