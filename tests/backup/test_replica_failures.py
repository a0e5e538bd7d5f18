"""Replication with failing stores, disks and processes."""

from __future__ import annotations

import itertools
import os
import random
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import wal
from support.commands import run
from support.faults import FaultyFileSystem
from support.formats import BOTH_FORMATS
from support.logs import HANG, SMALL, segments
from support.replicas import open_log, replicator, values
from support.unreliable import UnreliableStore
from wal import Entry
from wal._backup.replication.replica_writer import ReplicaWriter
from wal._disk.files import OPERATING_SYSTEM
from wal._disk.processes import process_state
from wal._remote.objects import LogObjects
from wal._remote.stores.memory import MemorySeries
from wal.stores import MemoryStore


def test_what_the_store_has_lost_is_reported(tmp_path: Path) -> None:
    """Also one flipped bit. Only the very last object can be lost without a trace."""
    store, path = MemoryStore(), tmp_path / "events"
    with open_log(path) as log, replicator(path, store) as copier:
        for _ in range(60):
            log.append(bytes(200))
            copier.sync()
    everything, last = values(path), max(store.series("log").numbers())
    for series in ("blobs", "log"):
        objects = store.series(series)
        for number in list(objects.numbers()):
            data = objects.read(number)
            assert data is not None
            for damaged in (None, bytes([data[0] ^ 1]) + data[1:]):
                objects.delete([number])
                if damaged is not None:
                    objects.create(number, damaged)
                try:
                    wal.restore(store, tmp_path / "new")
                except wal.CorruptionError as error:
                    assert str(Path(series)) in str(error)
                    assert str(number) in str(error)
                    assert sorted(os.listdir(tmp_path)) == ["events"]
                else:
                    assert (series, number) == ("log", last) or values(tmp_path / "new") == everything
                    shutil.rmtree(tmp_path / "new")
            objects.delete([number])
            objects.create(number, data)


def test_damage_does_not_replace_what_was_copied(tmp_path: Path) -> None:
    store, path = MemoryStore(), tmp_path / "events"
    with open_log(path) as log:
        copier = ReplicaWriter(OPERATING_SYSTEM, path, store, None)
        log.append(b"value")
        copier.copy()
        segment = segments(path)[0]
        segment.write_bytes(segment.read_bytes().replace(b"value", b"valve"))
        log.append(bytes(SMALL))
        log.append(b"in another segment")
        copier.copy()
    wal.restore(store, tmp_path / "new")
    assert values(tmp_path / "new")[1] == b"value"


def test_nothing_is_overwritten(tmp_path: Path) -> None:
    store, path = MemoryStore(), tmp_path / "events"
    with wal.open(path) as log, replicator(path, store):
        log.append(b"a")
    with pytest.raises(wal.WALExistsError):
        wal.restore(store, path)
    (tmp_path / "empty").mkdir()
    wal.restore(store, tmp_path / "empty")
    assert values(path) == values(tmp_path / "empty")


@pytest.mark.parametrize("call", ["fdatasync", "fsync"])
@BOTH_FORMATS
def test_nothing_is_copied_before_it_is_synced(tmp_path: Path, call: str) -> None:
    """Neither a save, nor a segment whose name may not be durable."""

    def fail(fd: int) -> None:
        raise OSError("the disk is broken")

    store, disk = MemoryStore(), FaultyFileSystem()
    with wal.WAL.create(tmp_path / "log", b"metadata") as log:
        copier = ReplicaWriter(disk, tmp_path / "log", store, None)
        setattr(disk, call, fail)
        log.save_entry([Entry(1, b"value")])
        with pytest.raises(OSError, match="broken"):
            copier.copy()
    for series in "log", "blobs":
        copied = b"".join(data for _, data in store.series(series).objects(1))
        assert b"value" not in copied
        assert b"metadata" not in copied


class Small(MemoryStore):
    """A store of small objects that refuses to create more than so many."""

    requests = sys.maxsize

    def series(self, name: str) -> Any:
        series: Any = super().series(name)
        series.max_bytes = 40_000
        series.create = lambda number, data, after=b"": self._create(series, number, data, after)
        return series

    def _create(self, series: MemorySeries, number: int, data: bytes, after: bytes) -> bool:
        assert len(data) <= series.max_bytes
        if self.requests == 0:
            raise wal.StoreRefusedError("the machine has died")
        self.requests -= 1
        return MemorySeries.create(series, number, data, after)


@pytest.mark.slow
def test_a_store_may_accept_only_small_objects(memory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wal._backup.replication.replica_writer.CHAIN_POINTS", 3)
    store, path = Small(), memory / "events"
    with open_log(path) as log, replicator(path, store) as copier:
        for _ in range(150):
            log.append(bytes(SMALL))
        copier.sync()
        log.append(bytes(500_000))
    wal.restore(store, memory / "new")
    assert values(memory / "new") == values(path)


def test_histories_that_differ_only_in_blobs_do_not_mix(tmp_path: Path) -> None:
    store = Small()
    for value in (b"a", b"b"):
        with wal.open(tmp_path / value.decode()) as log:
            log.extend([value, bytes(100_000)])
    ReplicaWriter(OPERATING_SYSTEM, tmp_path / "a", store, None).copy()
    assert len(list(store.series("blobs").numbers())) > 2
    with pytest.raises(wal.WALExistsError):
        replicator(tmp_path / "b", store)
    ReplicaWriter(OPERATING_SYSTEM, tmp_path / "a", store, None).copy()


def test_the_copy_of_a_backlog_that_was_interrupted_can_be_continued(tmp_path: Path) -> None:
    """Whatever was uploaded when the machine died: the copy ends with a complete save, and so does the restored log."""
    store, path = Small(), tmp_path / "events"
    with wal.open(path) as log:
        log.append(b"a")
        ReplicaWriter(OPERATING_SYSTEM, path, store, None).copy()
        log.append(bytes(100_000))
        for requests in itertools.count(1):
            store.requests = requests
            with suppress(wal.StoreRefusedError):
                ReplicaWriter(OPERATING_SYSTEM, path, store, None).copy()
                break
            new = tmp_path / str(requests)
            store.requests = sys.maxsize
            wal.restore(store, new, take_over=True)
            assert values(new) == {1: b"a"}
            ReplicaWriter(OPERATING_SYSTEM, new, store, None)
    assert requests > 5
    wal.restore(store, tmp_path / "new")
    assert values(tmp_path / "new") == values(path)


def test_a_busy_log_can_be_restored(memory: Path) -> None:
    """Even if each request takes so long that the next checkpoint is there before its answer."""
    store, path = MemoryStore(), memory / "events"
    with open_log(path) as log:
        copier = ReplicaWriter(OPERATING_SYSTEM, path, store, None)

        class Slow(MemoryStore):
            def series(self, name: str) -> Any:
                return SlowSeries(store.series(name))

        class SlowSeries(MemorySeries):
            def __init__(self, series: MemorySeries) -> None:
                self._series = series

            def numbers(self, start: int = 1) -> Iterator[int]:
                return self._series.numbers(start)

            def read(self, number: int) -> bytes | None:
                assert log.last_index < 500, "restoring starts again and again"
                log.append(bytes(SMALL))
                copier.copy()
                return self._series.read(number)

        log.extend([bytes(SMALL)] * 5)
        copier.copy()
        wal.restore(Slow(), memory / "new")
    assert len(values(memory / "new")) >= 5


def test_it_continues_after_an_outage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It can also be started during one."""

    def fail(*_: object) -> None:
        raise wal.StoreUnavailableError("no answer")

    store, path = MemoryStore(), tmp_path / "events"
    store.timeout_s = 0.0
    with wal.open(path) as log:
        for number in range(3):
            with monkeypatch.context() as outage:
                if number != 1:
                    outage.setattr(MemorySeries, "create", fail)
                copier = wal.Replicator(path, store, interval_s=0.001)
                log.append(b"before")
                outage.setattr(MemorySeries, "create", fail)
                log.append(b"during")
                with pytest.raises(wal.StoreUnavailableError):
                    copier.sync()
            log.append(b"after")
            copier.close()
    assert "wal-replicator" not in {thread.name for thread in threading.enumerate()}
    wal.restore(store, tmp_path / "new")
    assert values(tmp_path / "new") == values(path)
    with pytest.raises(wal.WALClosedError):
        copier.sync()


class Chaos:
    """
    A log is written and trimmed, and copied to a store whose requests fail. Each replicator dies at some time, or is
    replaced and does not notice.
    """

    def __init__(self, path: Path, seed: int) -> None:
        self.path = path
        self.memory = MemoryStore()
        self.store = UnreliableStore(self.memory, seed)
        self.random = random.Random(seed)
        self.copiers = 0

    def run(self, steps: int) -> None:
        copier: ReplicaWriter | None = None
        replaced: ReplicaWriter | None = None
        with open_log(self.path) as log:
            for _ in range(steps):
                log.extend([bytes(self.random.randrange(300))] * self.random.randrange(1, 4))
                luck = self.random.random()
                if luck < 0.05:
                    log.trim(self.random.randrange(1, log.last_index + 2))
                if luck > 0.5:
                    copier = self.copy(copier)
                if luck > 0.9:
                    copier, replaced = None, copier
                if replaced and luck > 0.7:
                    replaced = self.copy_after_takeover(replaced)
                self.store.carry_out_a_late_request()
            while (copier := self.copy(copier)) is None:
                pass

    def copy(self, copier: ReplicaWriter | None) -> ReplicaWriter | None:
        with suppress(wal.StoreUnavailableError, wal.FencedError, wal.WALNotFoundError):
            if copier is None:
                copier = ReplicaWriter(OPERATING_SYSTEM, self.path, self.store, None)
                self.copiers += 1
            copier.copy()
            return copier
        return None

    def copy_after_takeover(self, replaced: ReplicaWriter) -> ReplicaWriter | None:
        """Its successor lets the log trim the end that it knows. It may notice that before it reaches the fence."""
        before = self.written()
        try:
            return self.copy(replaced)
        except wal.WALExistsError:
            assert LogObjects(self.memory).read_last().owner != replaced.owner
            assert self.written() == before
            return None

    def written(self) -> list[dict[Any, bytes]]:
        """Return what replicators have written: to the store, and beside the log."""
        notes = {file: file.read_bytes() for file in self.path.glob("copied-*")}
        return [notes, *(dict(series.objects(1)) for series in self.memory._series.values())]


@pytest.mark.usefixtures("short_chains")
@pytest.mark.slow
def test_a_failing_store_and_killed_replicators_lose_nothing(
    tmp_path: Path, effort: Callable[..., int], count: Callable[..., None]
) -> None:
    for seed in sorted({*range(effort(quick=1, full=50, deep=500)), 36}):  # that one trims a replaced replicator's end
        chaos = Chaos(tmp_path / str(seed), seed)
        chaos.run(150)
        wal.restore(chaos.memory, tmp_path / f"{seed}-new")
        expected, found = values(chaos.path), values(tmp_path / f"{seed}-new")
        assert expected.items() <= found.items()
        assert max(found) == max(expected)
        count(replicators=chaos.copiers)


@pytest.fixture
def commands() -> Iterator[list[subprocess.Popen[str]]]:
    started: list[subprocess.Popen[str]] = []
    yield started
    for command in started:
        command.kill()
        command.communicate()


@pytest.mark.slow(everywhere=True)
@pytest.mark.posix("sending signals")
def test_a_killed_command_continues_where_it_was(tmp_path: Path, commands: list[subprocess.Popen[str]]) -> None:
    path, url = tmp_path / "events", f"{tmp_path.as_uri()}/copy"
    program = [sys.executable, "-m", "wal", "replicate", str(path), url, "--interval", "0.01"]
    with open_log(path) as log:
        log.append(b"first")
        for sent in (signal.SIGKILL, signal.SIGINT):
            commands.append(subprocess.Popen(program, stderr=subprocess.PIPE, text=True))
            last = segments(path)[-1].name
            while not (copied := [file.read_text() for file in path.glob("copied-*")]) or copied[0] <= last:
                log.append(bytes(200))
                time.sleep(0.002)  # a writer without a pause would get far ahead
                if copied:
                    log.trim(log.last_index - 5)
            commands[-1].send_signal(sent)
            assert commands[-1].wait(HANG) == (130 if sent == signal.SIGINT else -sent)
    assert run("restore", url, tmp_path / "new")[0] == 0
    assert max(values(tmp_path / "new")) == max(values(path))
    assert run("restore", url, tmp_path / "new")[0] == 3
    assert run("restore", url, tmp_path / "second", "--to-index", "2")[0] == 0
    assert values(tmp_path / "second") == {1: b"first", 2: bytes(200)}


def test_durations_may_be_timedeltas(memory):
    store, uploads = MemoryStore(), threading.Semaphore(0)
    options = {"interval_s": timedelta(milliseconds=1), "keep_s": timedelta(days=30)}
    with open_log(memory / "log") as log:
        with wal.Replicator(log.path, store, progress=lambda *_: uploads.release(), **options):
            for _ in range(10):
                log.append(bytes(SMALL))
                assert uploads.acquire(timeout=HANG)
        for name in options:
            with pytest.raises(TypeError, match=name):
                wal.Replicator(log.path, store, **{name: "1"})
    wal.restore(store, memory / "new")
    assert len(values(memory / "new")) == 10


def test_whatever_ends_the_thread_reaches_the_caller(memory, caplog):
    wal.open(memory / "log").close()
    stopped = wal.Replicator(memory / "log", MemoryStore(), progress=lambda *_: sys.exit("gone"))
    for call in stopped.wait, stopped.sync, stopped.close:
        with pytest.raises(SystemExit, match="gone"):
            call()
    assert "replication stopped: gone" in caplog.text


@pytest.mark.posix("signals")
@pytest.mark.parametrize("name", ["SIGTERM", pytest.param("process 1", marks=pytest.mark.linux("namespaces"))])
@pytest.mark.slow
def test_sigterm_uploads_the_last_interval(tmp_path, commands, name):
    path, url = tmp_path / "events", (tmp_path / "replica").as_uri()
    namespace = ["unshare", "--pid", "--kill-child"] if name == "process 1" else []
    if namespace and (not shutil.which("unshare") or subprocess.run([*namespace, "true"]).returncode):
        pytest.skip("a PID namespace needs root")
    with wal.open(path) as log:
        log.append(b"first")
        child = subprocess.Popen([*namespace, sys.executable, "-m", "wal", "replicate", path, url, "--interval", "1h"])
        commands.append(child)
        while run("restore", url, tmp_path / "first", "--to-index", "1")[0]:
            assert child.poll() is None
            time.sleep(0.1)
        log.append(b"second")
        (pid,) = children_of(child.pid) if namespace else [child.pid]
        os.kill(pid, signal.SIGTERM)
        assert child.wait(HANG) == (143 if namespace else -signal.SIGTERM)
    wal.restore(url, tmp_path / "new")
    assert values(tmp_path / "new") == {1: b"first", 2: b"second"}


def children_of(parent):
    pids = map(int, filter(str.isdigit, os.listdir("/proc")))
    return [pid for pid in pids if (state := process_state(pid)) and state[1] == parent]
