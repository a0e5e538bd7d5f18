# SPDX-License-Identifier: Apache-2.0
"""
Metrics for Prometheus: an observer that counts. It needs the extra ``wal[prometheus]``.

>>> from prometheus_client import CollectorRegistry
>>> registry = CollectorRegistry()
>>> with WAL.create("measured", observer=PrometheusObserver("orders", registry=registry)) as log:
...     log.save(None, [Entry(1, b"one"), Entry(2, b"two")])
>>> registry.get_sample_value("wal_write_records_total", {"log": "orders"})
2.0
"""

from __future__ import annotations

import threading
from typing import Any, TypeVar
from weakref import WeakKeyDictionary

try:
    from prometheus_client import REGISTRY, CollectorRegistry, Counter, Histogram
except ModuleNotFoundError as _missing:
    raise ModuleNotFoundError(f"{_missing}; install wal[prometheus]", name=_missing.name) from _missing

from ._engine.observer import Commit, Observer, Rotation, SnapshotSave
from ._engine.repair import RepairReport

__all__ = ["PrometheusObserver"]

_ETCD_NAMES = {
    "wal_fsync_duration_seconds": "etcd_disk_wal_fsync_duration_seconds",
    "wal_write_duration_seconds": "etcd_disk_wal_write_duration_seconds",
    "wal_write_bytes_total": "etcd_disk_wal_write_bytes_total",
    "wal_snap_fsync_duration_seconds": "etcd_snap_fsync_duration_seconds",
    "wal_snap_save_total_duration_seconds": "etcd_debugging_snap_save_total_duration_seconds",
}

# The buckets are etcd's, so that dashboards can compare both.
_SECONDS = tuple(0.001 * 2**i for i in range(14))
_SAVES = tuple(2**i for i in range(11))

_Metric = TypeVar("_Metric", Counter, Histogram)

_lock = threading.Lock()
_metrics: WeakKeyDictionary[CollectorRegistry, dict[str, Counter | Histogram]] = WeakKeyDictionary()


class PrometheusObserver(Observer):
    """
    Counts what a log does, for Prometheus. Pass it as ``observer``.

    Several observers can share a registry. What those with the same label count is added up.

    Args:
        log: The value of the label ``log``, which tells the logs of a process apart.
        registry: Where the metrics are registered.
        etcd_names: Use etcd's names for what etcd measures, too, so that its dashboards and alerts work.

    Raises:
        ValueError: The registry has a metric of another library with the same name.
    """

    def __init__(self, log: str = "", *, registry: CollectorRegistry = REGISTRY, etcd_names: bool = False) -> None:
        def counter(name: str, text: str) -> Counter:
            name = _ETCD_NAMES.get(name, name) if etcd_names else name
            return _metric(Counter, registry, name, text).labels(log)

        def histogram(name: str, text: str, buckets: tuple[float, ...] = _SECONDS) -> Histogram:
            name = _ETCD_NAMES.get(name, name) if etcd_names else name
            return _metric(Histogram, registry, name, text, buckets=buckets).labels(log)

        self._syncs = histogram("wal_fsync_duration_seconds", "Duration of the syncs of saves.")
        self._writes = histogram("wal_write_duration_seconds", "Duration of the writes of saves.")
        self._bytes = counter("wal_write_bytes_total", "Bytes that were written.")
        self._records = counter("wal_write_records_total", "Records that were written.")
        self._saves = histogram("wal_group_saves", "Saves that shared a write and a sync.", _SAVES)
        self._rotations = histogram("wal_rotation_duration_seconds", "Duration of the starts of new segments.")
        self._repairs = counter("wal_repairs_total", "Torn writes that were truncated.")
        self._repaired_bytes = counter("wal_repaired_bytes_total", "Bytes of the torn writes that were truncated.")
        self._failures = counter("wal_failures_total", "Failures that have stopped a log.")
        self._purged = counter("wal_purged_segments_total", "Segments that were removed.")
        self._snapshot_syncs = histogram("wal_snap_fsync_duration_seconds", "Duration of the syncs of snapshots.")
        self._snapshots = histogram("wal_snap_save_total_duration_seconds", "Duration of the saves of snapshots.")

    def committed(self, commit: Commit) -> None:
        """Count saves."""
        self._writes.observe(commit.write_s)
        if commit.sync_s:  # otherwise the log does not sync
            self._syncs.observe(commit.sync_s)
        self._bytes.inc(commit.bytes)
        self._records.inc(commit.records)
        self._saves.observe(commit.saves)

    def rotated(self, rotation: Rotation) -> None:
        """Count a new segment."""
        self._rotations.observe(rotation.seconds)

    def repaired(self, report: RepairReport) -> None:
        """Count a torn write."""
        self._repairs.inc()
        self._repaired_bytes.inc(report.bytes_cut)

    def failed(self, error: BaseException) -> None:
        """Count a failure."""
        self._failures.inc()

    def purged(self, names: list[str]) -> None:
        """Count removed segments."""
        self._purged.inc(len(names))

    def saved_snapshot(self, snapshot: SnapshotSave) -> None:
        """Count a snapshot."""
        self._snapshot_syncs.observe(snapshot.sync_s)
        self._snapshots.observe(snapshot.seconds)


def _metric(cls: type[_Metric], registry: CollectorRegistry, name: str, text: str, **options: Any) -> _Metric:
    """Return the metric with this name. A registry accepts a name only once, so observers share it."""
    with _lock:
        metrics = _metrics.setdefault(registry, {})
        metric = metrics.get(name)
        if not isinstance(metric, cls):
            metric = metrics[name] = cls(name, text, ["log"], registry=registry, **options)
        return metric
