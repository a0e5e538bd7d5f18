"""``wal.prometheus``: the right numbers under the right names, for several logs in one registry."""

from __future__ import annotations

import re
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry, Counter, generate_latest

import wal
from support.faults import FaultyFileSystem
from support.logs import HANG, SMALL, logged
from wal import CommitState, Entry, SnapshotSave
from wal.prometheus import PrometheusObserver

OPERATIONS = Path(__file__).parents[1] / "docs" / "monitoring.md"


def values(registry: CollectorRegistry, log: str) -> dict[str, float]:
    """Return all counts and sums that are not zero, but for durations."""
    return {
        sample.name: sample.value
        for family in registry.collect()
        for sample in family.samples
        if sample.labels.get("log") == log and sample.value
        if not sample.name.endswith(("_bucket", "_created", "_seconds_sum"))
    }


def test_each_event_is_counted(tmp_path: Path) -> None:
    path, registry, fs = tmp_path / "wal", CollectorRegistry(), FaultyFileSystem()
    observer = PrometheusObserver("a", registry=registry)
    wal.WAL.create(path).close()
    with next(path.glob("*.wal")).open("r+b") as segment:
        segment.truncate(100)
        segment.seek(48)
        segment.write(b"\xff" * 52)
    with logged(), wal.WAL.open(path, segment_bytes=SMALL, observer=observer, fs=fs) as log:
        repaired = values(registry, "a")
        log.save(CommitState(1), [Entry(1, bytes(SMALL)), Entry(2)])
        log.save(None, [Entry(3)])
        fs.fail("fdatasync")
        with pytest.raises(wal.WALFailedError):
            log.save(None, [Entry(4)])
    observer.purged(["a", "b"])
    observer.saved_snapshot(SnapshotSave(Path("snap"), 64, 0.25, 0.5))

    found = values(registry, "a")
    assert repaired == {"wal_repairs_total": 1, "wal_repaired_bytes_total": 52}
    assert SMALL < found.pop("wal_write_bytes_total") < SMALL + 200
    assert found == repaired | {
        "wal_group_saves_sum": 2,
        "wal_group_saves_count": 2,
        "wal_write_records_total": 4,
        "wal_write_duration_seconds_count": 2,
        "wal_fsync_duration_seconds_count": 2,
        "wal_rotation_duration_seconds_count": 1,
        "wal_failures_total": 1,
        "wal_purged_segments_total": 2,
        "wal_snap_fsync_duration_seconds_count": 1,
        "wal_snap_save_total_duration_seconds_count": 1,
    }


def test_a_log_that_does_not_sync_reports_no_syncs(path: Path) -> None:
    registry = CollectorRegistry()
    with wal.WAL.create(path, sync=False, observer=PrometheusObserver("a", registry=registry)) as log:
        log.save(None, [Entry(1)])
        found = values(registry, "a")
    assert found["wal_write_records_total"] == 1
    assert "wal_fsync_duration_seconds_count" not in found


def test_observers_share_a_registry() -> None:
    """Also if they are created at the same time. Those with the same label add up."""
    registry, barrier = CollectorRegistry(), threading.Barrier(8)

    def observe(number: int) -> None:
        barrier.wait(HANG)
        PrometheusObserver("ab"[number % 2], registry=registry, etcd_names=number < 2).failed(OSError())

    threads = [threading.Thread(target=observe, args=(number,)) for number in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(HANG)
    assert values(registry, "a") == values(registry, "b") == {"wal_failures_total": 4}


def test_the_metric_of_another_library_is_not_used() -> None:
    registry = CollectorRegistry()
    Counter("wal_failures_total", "Not ours.", registry=registry)
    for _ in range(2):
        with pytest.raises(ValueError, match="Duplicated timeseries"):
            PrometheusObserver(registry=registry)


def test_the_table_in_the_documentation_names_every_metric() -> None:
    text = OPERATIONS.read_text("utf-8")
    table = re.findall(r"^\| `(wal_\w+)` \| (\w+) \|", text, re.MULTILINE)
    prefix, *last_two = re.findall(r"`(etcd_(?!names)\w+)`", text)  # the prefix is for the first three
    in_etcd = [*(prefix + name for name, _ in table[:3]), *[""] * (len(table) - 5), *last_two]
    rows = [(*row, etcd_name) for row, etcd_name in zip(table, in_etcd, strict=True)]
    for etcd_names in (False, True):
        registry = CollectorRegistry()
        PrometheusObserver("a", registry=registry, etcd_names=etcd_names)
        exposed = re.findall(r"^# TYPE (\w+) (\w+)", generate_latest(registry).decode(), re.MULTILINE)
        assert [metric for metric in exposed if not metric[0].endswith("_created")] == [
            ((etcd_names and etcd_name) or name, type) for name, type, etcd_name in rows
        ]


WITHOUT = """
import sys
sys.modules["prometheus_client"] = None
try:
    import wal.prometheus
except ModuleNotFoundError as error:
    print(error)
"""


def test_without_the_extra_the_error_says_what_to_install() -> None:
    done = subprocess.run([sys.executable, "-c", WITHOUT], capture_output=True, text=True, check=True)
    assert "pip install prometheus-client" in done.stdout


def test_a_new_observer_exports_after_a_fixture_has_cleared_the_registry() -> None:
    registry = CollectorRegistry()
    for _ in range(2):
        for observer in PrometheusObserver("a", registry=registry), PrometheusObserver("a", registry=registry):
            observer.purged(["segment"])
        assert values(registry, "a") == {"wal_purged_segments_total": 2}
        for collector in list(registry._collector_to_names):
            registry.unregister(collector)
