"""``wal ls``, ``top``, and ``metrics``: what they say about logs in trouble, at 80 columns."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import wal
from support.commands import process_label, run
from support.damage import overwrite
from support.waiting import wait_until
from wal._cli.exits import Exit
from wal._disk.processes import open_files

DAY_S = 86_400

Start = Callable[[str], subprocess.Popen]


@pytest.fixture(autouse=True)
def _narrow_and_in_a_hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr("wal._cli.commands.ls.MEASURED_S", 0.1)


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Run a program in another process until the end of the test. It prints a line when it is ready."""
    children = []

    def start(program: str) -> subprocess.Popen:
        child = subprocess.Popen([sys.executable, "-c", program, str(tmp_path)], stdout=subprocess.PIPE)
        children.append(child)
        assert child.stdout and child.stdout.readline()
        return child

    yield start
    for child in children:
        child.kill()
        child.communicate()


def ls(path: Path) -> str:
    code, output = run("ls", path, terminal=True)
    assert all(len(line) <= 80 for line in output.splitlines() if path.name not in line), output
    assert (code == Exit.FOUND) == ("  !! " in output) == ("  -> " in output)
    return output


HANGING = """
import os, signal, sys, time, wal
log = wal.open(sys.argv[1] + "/log")
log.append(b"one")
def hang(fd):
    print("ready", flush=True)
    time.sleep(600)
wal._disk.files.OPERATING_SYSTEM.fdatasync = hang
log.append(b"two")
"""


@pytest.mark.slow(everywhere=True)
@pytest.mark.linux("/proc")
def test_a_process_that_keeps_the_lock_is_named(tmp_path: Path, start: Start) -> None:
    process = start(HANGING)
    output = ls(tmp_path)
    assert f"!! Process {process.pid} (" in output
    assert f"kill -9 {process.pid}" in output
    process.send_signal(signal.SIGSTOP)
    assert f"kill -CONT {process.pid}" in ls(tmp_path)


SLOW = """
import os, sys, time, wal
log = wal.open(sys.argv[1] + "/log")
fs = wal._disk.files.OPERATING_SYSTEM
sync = fs.fdatasync
fs.fdatasync = lambda fd: (time.sleep(0.15), sync(fd))
print("ready", flush=True)
while True:
    log.append(b"value")
"""


@pytest.mark.slow
def test_slow_syncs_are_noticed(tmp_path: Path, start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wal._cli.commands.ls.MEASURED_S", 1.0)
    process = start(SLOW)
    wait_until(lambda: "!! Syncs are slow" in ls(tmp_path))
    assert f"  open in {process_label(process.pid)}" in ls(tmp_path)


FAILED = """
import errno, os, sys, time, wal
log = wal.open(sys.argv[1] + "/log")
log.append(b"one")
def fail(*_):
    raise OSError(errno.ENOSPC, "No space left on device")
wal._disk.files.OPERATING_SYSTEM.fdatasync = fail
try:
    log.append(b"two")
except wal.WALFailedError:
    print("ready", flush=True)
time.sleep(600)
"""


@pytest.mark.slow(everywhere=True)
def test_a_failed_write_is_reported_until_the_program_is_restarted(tmp_path: Path, start: Start) -> None:
    process = start(FAILED)
    assert "!! A write or sync failed" in ls(tmp_path)
    assert run("dump", tmp_path / "log")[1].endswith("  one\n"), "the failed append is shown, too"
    process.kill()
    process.wait()
    with wal.open(tmp_path / "log") as log:
        log.append(b"three")
    assert "!!" not in ls(tmp_path)


@pytest.mark.slow(everywhere=True)
def test_damage_to_the_last_value_of_a_killed_program_is_reported(tmp_path: Path, start: Start) -> None:
    """It looks like a torn write, but the program had published that the value was durable."""
    process = start(SLOW.replace("while True", "for _ in range(2)"))
    process.wait()
    with wal.open(tmp_path / "log", "r") as log:
        last = log.last_index
    assert "!!" not in ls(tmp_path)
    (segment,) = (tmp_path / "log").glob("*.wal")
    before, _, after = segment.read_bytes().rpartition(b"value")
    segment.write_bytes(before + b"valux" + after)
    assert "!! The log is damaged" in ls(tmp_path)
    for command in "dump", "verify":
        assert "was acknowledged" in run(command, tmp_path / "log")[1]
    assert f"value {last} is lost" in run("verify", tmp_path / "log")[1]
    with pytest.raises(wal.CorruptionError, match="was acknowledged"):
        wal.open(tmp_path / "log")
    assert run("repair", tmp_path / "log")[0] == Exit.FOUND
    assert run("repair", tmp_path / "log", "--force")[0] == Exit.OK
    with wal.open(tmp_path / "log") as log:
        assert log.last_index == last - 1


@pytest.mark.posix("pseudo-terminals")
@pytest.mark.slow
def test_top_shows_the_worst_problem_on_a_small_screen(tmp_path: Path, start: Start) -> None:
    """Although many logs with lesser problems come before it by name."""
    for number in range(12):
        with wal.open(tmp_path / f"a{number}") as log, wal.consumer(log.path, "mail") as mail:
            log.append(b"value")
        os.utime(log.path / "consumers" / mail.name, (0, 0))
    start(FAILED)
    environment = {**os.environ, "LINES": "24"}
    terminal, screen = os.openpty()
    with subprocess.Popen([sys.executable, "-m", "wal", "top", str(tmp_path)], stdout=screen, env=environment) as top:
        os.close(screen)
        output = b""
        while b"more lines" not in output:
            output += os.read(terminal, 10_000)
        top.kill()
    os.close(terminal)
    assert b"!! A write or sync failed" in output.partition(b"!! Consumer")[0]
    assert output.count(b"\n") < 24
    assert re.search(rb"\d+ more lines with [1-9]\d* more problems\.", output)


def test_a_full_disk_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    wal.open(tmp_path / "log").close()
    assert "!!" not in ls(tmp_path)
    monkeypatch.setattr("wal._cli.monitoring.meter.disk_space", lambda _: (10**9, 0))
    assert "!! The disk is almost full: 0 B free" in ls(tmp_path)


@pytest.mark.slow(everywhere=True)
def test_a_full_log_is_reported_until_it_has_room(tmp_path: Path) -> None:
    path = tmp_path / "log"
    with wal.open(path, keep=wal.Keep(consumed=True, bytes=1_000_000)) as log:

        def fill_up() -> None:
            with pytest.raises(wal.LogFullError):
                while True:
                    log.append(bytes(100_000))

        fill_up()
        assert "It retains everything until it has a consumer" in ls(tmp_path)
        with wal.consumer(path, "billing") as billing:
            assert "when consumer billing commits" in " ".join(ls(tmp_path).split())
            billing.commit(billing.poll()[-1][0])
            billing.poll(timeout_s=0)
            assert "!!" not in ls(tmp_path)
            fill_up()
            assert "!! The log is full" in ls(tmp_path)
            billing.seek("newest")
            log.append(b"value")
            assert "!!" not in ls(tmp_path)
            fill_up()
    output = " ".join(ls(tmp_path).split())
    assert "!! The log is full" in output, "also when its program has ended"
    assert "when consumer billing commits. Then restart the writer" in output


def test_a_consumer_that_has_stopped_is_reported(tmp_path: Path) -> None:
    path = tmp_path / "log"
    with wal.open(path) as log, wal.consumer(path, "billing") as billing, wal.consumer(path, "mail") as mail:
        log.extend([b"value"] * 1234)
        mail.commit(mail.poll(2000)[-1][0])
        file = path / "consumers" / billing.name
        assert "!!" not in ls(tmp_path)
        yesterday = file.stat().st_mtime - DAY_S
        for name in "billing", "mail":
            os.utime(file.with_name(name), (yesterday, yesterday))
    output = " ".join(ls(tmp_path).split())
    assert "!! Consumer billing is 1,234 values behind. Its last commit was 1 d ago" in output
    assert "!! Consumer mail" not in output


def test_a_consumer_that_has_met_damage_is_not_to_be_started_again(tmp_path: Path) -> None:
    path = tmp_path / "log"
    with wal.open(path) as log:
        for number in range(100):
            log.append(b"value %d" % number)
    (segment,) = path.glob("*.wal")
    overwrite(segment, segment.read_bytes().index(b"value 50"), b"V")
    with wal.consumer(path, "billing") as billing:
        assert len(billing.poll()) == 50
        billing.commit(billing.position + 50)
    yesterday = time.time() - DAY_S
    os.utime(path / "consumers" / "billing", (yesterday, yesterday))
    output = " ".join(ls(tmp_path).split())
    assert "!! The log is damaged" in output
    assert f"wal salvage {path} {path}.salvaged" in output
    assert "consumer billing: 50 behind" in output
    assert "Restart it" not in output


@pytest.mark.slow(everywhere=True)
def test_a_consumer_is_told_that_its_values_were_removed(tmp_path: Path) -> None:
    path = tmp_path / "log"
    with wal.open(path, keep=wal.Keep(bytes=1_000_000)) as log:
        with wal.consumer(path, "billing"):
            log.append(b"value")
        assert "!!" not in ls(tmp_path)
        while log.first_index < 5:
            log.append(bytes(100_000))
        removed = log.first_index - 1
    output = " ".join(ls(tmp_path).split())
    assert f"!! Consumer billing is stuck: the log removed {removed} unread values" in output
    assert 'call seek("oldest")' in output
    with wal.consumer(path, "billing") as billing:
        billing.seek("oldest")
    assert "!!" not in ls(tmp_path)


@pytest.mark.linux("/proc")
def test_logs_are_found_by_the_processes_that_have_them_open(tmp_path, start, monkeypatch):
    process = start(FAILED)
    files = {name: pids for name, pids in open_files().items() if process.pid in pids}  # leave unrelated logs alone
    monkeypatch.setattr("wal._cli.monitoring.monitor.open_files", lambda: files)
    wal.open(tmp_path / "closed").close()
    found = [json.loads(line)["path"] for line in run("ls", "--json")[1].splitlines()]
    assert str(tmp_path / "log") in found
    assert str(tmp_path / "closed") not in found


CONSUMER = """
import sys, time, wal
events = wal.consumer(sys.argv[1] + "/log", "shipper")
print("ready", flush=True)
time.sleep(600)
"""


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("program", [HANGING, CONSUMER])
def test_a_log_that_is_in_use_is_not_salvaged(tmp_path: Path, start: Start, program: str) -> None:
    """What the program appends or commits meanwhile would be missing in the new log."""
    path, new = tmp_path / "log", tmp_path / "new"
    wal.open(path).close()
    process = start(program)
    code, output = run("salvage", path, new)
    assert code == Exit.SYSTEM
    assert f"the log is open in {process_label(process.pid)}" in output
    assert "Stop it first" in output
    process.kill()
    process.wait()
    assert run("salvage", path, new)[0] == Exit.OK


WORKERS = """
import multiprocessing, sys, time, wal
def work(path):
    log = wal.open(path)
    print("ready", flush=True)
    time.sleep(600)
if __name__ == "__main__":
    multiprocessing.get_context(sys.argv[2]).Process(target=work, args=(sys.argv[1],), daemon=True).start()
    time.sleep(600)
"""


@pytest.mark.slow(everywhere=True)
@pytest.mark.linux("/proc")
@pytest.mark.parametrize("method", ["spawn", "forkserver"])
def test_a_worker_process_has_the_name_of_its_program(tmp_path: Path, method: str) -> None:
    program = tmp_path / "shop.py"
    program.write_text(WORKERS)
    command = [sys.executable, program.name, "log", method]
    with subprocess.Popen(command, stdout=subprocess.PIPE, cwd=tmp_path, process_group=0) as parent:
        try:
            assert parent.stdout and parent.stdout.readline()
            assert f" shop.py log {method})" in ls(tmp_path / "log")
        finally:
            os.killpg(parent.pid, signal.SIGKILL)


@pytest.mark.slow(everywhere=True)
def test_prometheus_gets_the_live_numbers(tmp_path: Path) -> None:
    with wal.open(tmp_path / ('a "log"\n' if os.name == "posix" else "a log")) as log, wal.consumer(log.path, "mail"):
        log.extend([b"value"] * 3)
        wal.Replicator(log.path, wal.stores.MemoryStore()).close()
        wal.Snapshotter(log.path).save(wal.SnapshotData(1))
        program = [sys.executable, "-m", "wal", "metrics", str(tmp_path), "--port", "0"]
        with subprocess.Popen(
            program, stdout=subprocess.PIPE, text=True, env={**os.environ, "PYTHONUNBUFFERED": "1"}
        ) as server:
            try:
                assert server.stdout
                with urllib.request.urlopen(server.stdout.readline().strip()) as answer:
                    text = answer.read().decode()
            finally:
                server.kill()
    name = str(log.path).replace("\\", "\\\\").replace('"', r"\"").replace("\n", r"\n")
    assert f'wal_last_index{{log="{name}"}} 3.0\n' in text
    assert f'wal_consumer_lag{{consumer="mail",log="{name}"}} 3.0\n' in text
    assert f'wal_fsync_duration_seconds_bucket{{le="+Inf",log="{name}"}} 1.0\n' in text
    dashboard = (Path(__file__).parents[2] / "examples/modules/grafana.json").read_text()
    for metric in re.findall(r"\bwal_\w+", dashboard):
        assert f"\n{metric}{{" in text, metric


@pytest.mark.slow(everywhere=True)
def test_a_log_of_wal_has_live_numbers(tmp_path: Path) -> None:
    path = tmp_path / "log"
    with wal.WAL.create(path, segment_bytes=4096) as log:
        for index in range(1, 4):
            log.save_entry([wal.Entry(index, bytes(3000))])
    for _ in range(2):
        (found,) = map(json.loads, run("ls", path, "--json")[1].splitlines())
        assert (found["last_index"], sum(found["latencies"])) == (3, 3)
        wal.WAL.open(path).close()  # which keeps the counts, and is no append
        assert json.loads(run("ls", path, "--json")[1])["appended_s"] == found["appended_s"]
    (path / "live").write_bytes(b"not ours")
    with wal.WAL.open(path) as log:
        log.save_entry([wal.Entry(4)])
        assert json.loads(run("ls", path, "--json")[1])["last_index"] == 4
