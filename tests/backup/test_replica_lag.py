"""A replica that is behind is reported: by the commands, by the log's writer, and by its replicator."""

import json
import os
import subprocess
import sys
import threading
import time
from types import SimpleNamespace

import pytest

import wal
from support.commands import run
from support.logs import HANG, SMALL
from support.replicas import HookedStore, open_log, replicator, upload_in_old_format
from support.waiting import wait_until
from wal._cli.commands.metrics import Collector
from wal._cli.exits import Exit
from wal.stores import MemoryStore


@pytest.fixture(autouse=True)
def _measure_briefly(monkeypatch):
    monkeypatch.setattr("wal._cli.commands.ls.MEASURED_S", 0)
    monkeypatch.setattr("wal._cli.monitoring.findings.SLOW_DISK_SYNC_S", HANG)


def status(path):
    code, output = run("ls", path, "--json")
    found = json.loads(output)
    return code, found["replicas"][0], " ".join(" ".join(each.values()) for each in found["findings"])


def age(path, seconds=86_400):
    (file,) = path.glob("copied-*")
    os.utime(file, (time.time() - seconds,) * 2)
    return file


def events(caplog):
    return [record.wal_event for record in caplog.records if record.wal_event != "slow_sync"]


@pytest.mark.parametrize("kind", ["values", "storage"])
def test_a_replica_is_a_finding_only_when_it_stays_behind(memory, kind):
    with wal.open(memory / "log") if kind == "values" else wal.open_storage(memory / "log")[0] as log:
        add = (lambda: log.append(b"x")) if kind == "values" else lambda: log.save(None, [wal.Entry(wal.NEXT)])
        add()
        replicator(log.path, MemoryStore("offsite")).close()
        file = age(log.path)
        code, replica, _ = status(log.path)
        assert (code, replica["last_index"], replica["lag"], replica["lag_s"]) == (Exit.OK, 1, 0, 0)
        add()
        add()
        code, replica, finding = status(log.path)
        assert (code, replica["lag"], replica["is_running"]) == (Exit.FOUND, 2, False)
        assert "offsite is 2 values and 1 d behind" in finding and str(file) in finding
        assert "offsite: index 1, 2 values and 1 d behind, not running" in run("ls", log.path)[1]
        age(log.path, 0)
        assert status(log.path)[0] == Exit.OK


@pytest.mark.parametrize("kind", ["values", "storage"])
def test_a_restored_log_knows_its_replica_and_how_far_that_goes(memory, kind):
    def add(path, count):
        with wal.open(path) if kind == "values" else wal.open_storage(path)[0] as log:
            for _ in range(count):
                log.append(b"x") if kind == "values" else log.save(None, [wal.Entry(wal.NEXT)])

    add(memory / "log", 5)
    replicator(memory / "log", store := MemoryStore("offsite")).close()
    wal.restore(store, new := memory / "new", take_over=True)
    age(new)
    for count, expected in (0, Exit.OK), (2, Exit.FOUND):
        add(new, count)
        code, replica, _ = status(new)
        assert (code, replica["last_index"], replica["lag"]) == (expected, 5, count) and "offsite" in replica["store"]
    replicator(new, store).close()
    assert status(new)[0] == Exit.OK and len(list(new.glob("copied-*"))) == 1


def test_a_replica_of_an_earlier_version_is_not_called_up_to_date(memory):
    with wal.open(memory / "log") as log:
        upload_in_old_format(log.path, MemoryStore())
        log.append(b"missing")
    assert "position unknown" in run("ls", log.path)[1] and not status(log.path)[1]["is_exact"]


def test_a_running_replicator_gets_three_intervals_and_an_idle_log_is_up_to_date(memory):
    with wal.open(memory / "log") as log, wal.Replicator(log.path, MemoryStore(), interval_s=3600) as copier:
        log.append(b"first")
        wait_until(lambda: (copier.sync(), copier.position)[1] == 1)
        age(log.path)
        copier.sync()  # adds no point
        log.append(b"second")
        assert status(log.path)[1]["lag_s"] < 3600
        with copier._lock:  # or the first upload of its thread may still come
            age(log.path, 7200)
            code, replica, _ = status(log.path)
            assert (code, replica["is_running"]) == (Exit.OK, True)


def test_another_process_sees_a_replicator_until_that_is_killed(tmp_path):
    wal.open(path := tmp_path / "log").close()
    code = "import sys, wal; copier = wal.Replicator(*sys.argv[1:]); copier.sync(); print(flush=True); input()"
    command = [sys.executable, "-c", code, path, (tmp_path / "replica").as_uri()]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        assert child.stdout.readline() and status(path)[1]["is_running"]
        child.kill()
    wait_until(lambda: not status(path)[1]["is_running"])


def test_metrics_export_the_lag(memory):
    pytest.importorskip("prometheus_client")
    with wal.open(memory / "log") as log:
        log.append(b"first")
        replicator(log.path, MemoryStore()).close()
        log.extend([b"later"] * 3)
    age(log.path)
    found = {each.name: each.samples[0].value for each in Collector([log.path]).collect() if each.samples}
    assert [found[f"wal_replica_{name}"] for name in ("last_index", "lag", "running")] == [1, 3, 0]
    assert found["wal_replica_lag_seconds"] >= 86_400 and found["wal_problems"] == 1


def test_a_stopped_replica_that_holds_back_retention_is_reported_at_once(memory, caplog):
    with open_log(memory / "log") as log:
        with replicator(log.path, MemoryStore()) as copier, copier._lock:
            for _ in range(3):
                log.trim(log.append(bytes(SMALL)))
            assert not events(caplog) and status(log.path)[0] == Exit.OK
        for _ in range(5):
            log.trim(log.append(bytes(SMALL)))
        assert events(caplog) == ["replica_behind"]
        code, replica, finding = status(log.path)
        assert code == Exit.FOUND and replica["kept_bytes"] > 4 * SMALL and "cannot delete" in finding


@pytest.mark.parametrize("kind", ["values", "storage"])
def test_a_writer_without_retention_warns_of_an_overdue_replica(memory, caplog, kind):
    path = memory / "log"
    with open_log(path) if kind == "values" else wal.open_storage(path, segment_bytes=SMALL)[0] as log:
        replicator(path, MemoryStore()).close()
        age(path)
        for _ in range(5):
            log.append(bytes(SMALL)) if kind == "values" else log.save(None, [wal.Entry(wal.NEXT, bytes(SMALL))])
    assert events(caplog) == ["replica_behind"]


@pytest.mark.parametrize("kind", ["values", "storage"])
@pytest.mark.parametrize("age_s", [0, 600])
def test_a_writer_never_sleeps_beside_a_running_replicator(memory, caplog, monkeypatch, kind, age_s):
    """Neither for a new segment, nor for one that it cannot delete yet."""
    path, sleeps = memory / "log", []
    with open_log(path) if kind == "values" else wal.open_storage(path, segment_bytes=SMALL)[0] as log:
        with (
            wal.Replicator(path, MemoryStore(), interval_s=3600) as copier,
            copier._lock,
            monkeypatch.context() as patch,
        ):
            age(path, age_s)
            patch.setattr("wal._disk.probe.time", SimpleNamespace(sleep=sleeps.append))
            for _ in range(4):
                if kind == "values":
                    log.trim(log.append(bytes(SMALL)))
                else:
                    log.save(wal.CommitState(wal.NEXT), [wal.Entry(wal.NEXT, bytes(SMALL))])
                    log.save_snap(snapshot := wal.SnapshotData(log.last_index, b"state"))
                    log.release(snapshot)
    assert (sleeps, events(caplog)) == ([], [])


def test_a_writer_warns_of_a_running_replicator_that_is_overdue(memory, caplog):
    with open_log(memory / "log") as log, replicator(log.path, MemoryStore()) as copier, copier._lock:
        age(log.path)
        for _ in range(3):
            log.append(bytes(SMALL))
        assert events(caplog) == ["replica_behind"] and "Its replicator is running" in caplog.text


def test_a_full_log_names_the_replica(memory):
    keep = wal.Keep(bytes=1_000_000, consumed=True, wait_s=0)
    with wal.open(memory / "log", keep=keep, sync=False) as log, wal.consumer(log.path, "reader") as consumer:
        replicator(log.path, MemoryStore("offsite")).close()
        with pytest.raises(wal.LogFullError, match="offsite"):
            for _ in range(100):
                log.append(bytes(50_000))
                consumer.commit(consumer.poll()[-1][0])
        assert "out of space" in status(log.path)[2]


@pytest.mark.parametrize("damage", [b"", b"\xff" * 50, b"f"])
def test_a_damaged_copied_file_releases_no_segment(memory, damage):
    with open_log(memory / "log") as log:
        replicator(log.path, MemoryStore()).close()
        file = age(log.path, 0)
        file.write_bytes(damage and damage + file.read_bytes()[len(damage) :])
        for _ in range(5):
            log.append(bytes(SMALL))
        assert log.trim(5) == 1
        assert status(log.path)[0] == Exit.FOUND


def test_a_replicator_knows_its_lag_and_warns_while_the_store_hangs(memory, caplog, monkeypatch):
    monkeypatch.setattr("wal._backup.replication.replicator.BEHIND_S", 0.05)
    answers = threading.Event()
    answers.set()
    store = HookedStore({}, lambda has_written: answers.wait(HANG))
    with wal.open(memory / "log") as log:
        log.append(b"first")
        replicator(log.path, store).close()
        with wal.Replicator(log.path, store, interval_s=0.01) as copier:
            assert (copier.position, copier.lag, copier.lag_s) == (1, 0, 0)
            answers.clear()
            try:
                log.extend([b"later"] * 2)
                wait_until(lambda: "replica_behind" in events(caplog))
                wait_until(lambda: copier.lag_s > 0.05)  # a capture from before the save may have reset it since
                assert (copier.position, copier.lag) == (1, 2)
            finally:
                answers.set()
    assert (copier.position, copier.lag, copier.lag_s) == (3, 0, 0)


def test_the_size_includes_the_snapshots(memory):
    with wal.open_storage(memory / "log")[0] as storage:
        storage.save_snap(wal.SnapshotData(1, bytes(1_000_000)), wal.CommitState(1))
    assert 1_000_000 < json.loads(run("ls", storage.path, "--json")[1])["bytes"] < 1_200_000
