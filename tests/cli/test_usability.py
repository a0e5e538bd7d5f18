"""What the command prints can be passed back to it, and long commands show progress."""

import json
import shlex
import shutil
import time
from contextlib import redirect_stderr, suppress

import pytest

import wal
from support.commands import Terminal, run
from wal.__main__ import main
from wal._arguments.times import format_time
from wal._cli.exits import Exit


@pytest.fixture(autouse=True)
def _in_scratch_directory(memory, monkeypatch):
    with monkeypatch.context() as patch:
        patch.chdir(memory)
        patch.setenv("COLUMNS", "60")
        patch.setattr("wal._cli.commands.ls.MEASURED_S", 0)
        yield


@pytest.fixture
def replica(memory, monkeypatch):
    """The URL of a replica of "log", which gained 1,000 values in each of three seconds."""
    url = (memory / "replica").as_uri()
    with wal.open("log") as log, wal.Replicator("log", url), monkeypatch.context() as patch:
        for second in range(3):
            patch.setattr(time, "time_ns", lambda second=second: (1_700_000_000 + second) * 10**9 + 987_654_321)
            log.extend([b"value"] * 1000)
    return url


def test_printed_times_and_indexes_can_be_passed_back(replica):
    printed = json.loads(run("dump", "log", "--from", "2,000", "--to", "2,000", "--json")[1])["time"]
    inside = ["--to-index", "1,500", "--split-save"]
    for name, limit, index in ("a", ["--to-time", printed], "2,000"), ("b", inside, "1,500"):
        output = f"Restored {name} up to index {index}\nIts last value was appended at {format_time(1_700_000_001)}\n"
        code, said = run("restore", replica, name, *limit)
        assert code == Exit.OK and said.startswith(output)
    appended = json.loads(run("ls", "log", "--json")[1])["appended_s"]
    assert "3,000" in run("restore", replica, "c", "--to-time", appended)[1]
    assert "3,000" in run("restore", replica, "d", "--to-time", "20231227")[1]
    assert "was empty" in run("restore", replica, "e", "--to-time", "20221227")[1]


@pytest.mark.parametrize("option", ["--to-time=2023", "--to-index=1,5", "--to-index=-1", "--registry=json:loads"])
def test_a_rejected_option_is_named(replica, option):
    code, output = run("restore", replica, "new", option)
    assert code == Exit.USAGE
    assert all(part in output for part in option.split("="))


def test_restore_can_run_at_every_start_of_a_container(replica, memory):
    flags = "--if-not-exists", "--if-replica-exists"
    assert run("restore", f"{replica}-new", "data")[0] == Exit.SYSTEM
    code, output = run("restore", f"{replica}-new", "data", *flags)
    assert code == Exit.SYSTEM and "volume is mounted. For a new replica, create it" in " ".join(output.split())
    assert not (memory / "data").exists()
    (memory / "replica-new").mkdir()
    assert run("restore", f"{replica}-new", "data", *flags)[0] == Exit.OK
    assert not (memory / "data").exists()
    for expected in 3001, 3002:
        assert run("restore", replica, "data", *flags)[0] == Exit.OK
        with wal.open("data") as log:
            assert log.append(b"more") == expected
    assert run("restore", f"{replica}-unmounted", "data", *flags)[0] == Exit.OK
    assert run("restore", replica, "data")[0] == run("restore", replica, ".", *flags)[0] == Exit.SYSTEM
    shutil.rmtree(memory / "replica" / "log")
    assert run("restore", replica, "other", *flags)[0] != Exit.OK, "a damaged replica is not a missing one"


@pytest.mark.posix("shell quoting")
@pytest.mark.parametrize("name", ["R&D  jobs", "it's: wal ls", "注文\u3000ログ"])
def test_suggested_commands_can_be_pasted(memory, name):
    def paste(output, command):
        return run(command, *shlex.split(output.partition(f"wal {command} ")[2].split("\n")[0]))

    with wal.Queue(name, attempts=1) as queue:
        queue.put(b"the job")
        with suppress(ValueError), queue.take():
            raise ValueError
    listing = paste(run("ls", name)[1], "jobs")[1]
    assert "requeued 1 job" in paste(listing, "jobs")[1]
    (segment,) = (memory / name).glob("*.wal")
    segment.write_bytes(segment.read_bytes().replace(b"the job", b"damaged", 1))
    for message in run("verify", name)[1], str(wal.inspect(name).damage):
        assert paste(message, "salvage")[0] == Exit.OK
        shutil.rmtree(f"{name}.salvaged")


def test_a_tilde_is_expanded(replica, memory, monkeypatch):
    for variable in "HOME", "USERPROFILE":
        monkeypatch.setenv(variable, str(memory))
    assert run("copy", "~/log", "~/new")[0] == run("verify", "~/new")[0] == Exit.OK
    assert wal.exists("new")


def test_long_commands_show_progress_on_a_terminal(replica, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    commands = (
        "verify log",
        "verify URL",
        "copy log a",
        "copy log URL2",
        "copy URL2 b",
        "salvage log c",
        "restore URL d",
    )
    for command in commands:
        with redirect_stderr(Terminal()) as terminal:
            assert main(command.replace("URL", replica).split()) == Exit.OK
        assert "%" in terminal.getvalue(), command


def test_locks_show_users_whose_processes_are_invisible(monkeypatch):
    monkeypatch.setattr("wal._disk.system.OperatingSystem.has_proc", False)
    with wal.open("log"):
        assert run("salvage", "log", "new")[0] == Exit.SYSTEM
        assert "open in another process" in run("ls", "log")[1]
    with wal.consumer("log", "mail"):
        assert run("salvage", "log", "new")[0] == Exit.SYSTEM
        assert json.loads(run("ls", "log", "--json")[1])["consumers"][0]["is_running"]
    with wal.Queue("queue") as queue:
        queue.put(b"job")
        with queue.take():
            assert json.loads(run("ls", "queue", "--json")[1])["queue"]["in_progress"] == 1


def test_a_small_empty_volume_is_not_almost_full(monkeypatch):
    wal.open("log").close()
    for free, expected in (15_000_000, Exit.OK), (1_000_000, Exit.FOUND):
        monkeypatch.setattr("wal._cli.monitoring.meter.disk_space", lambda _, free=free: (16_000_000, free))
        assert run("ls", "log")[0] == expected
