"""How commands end, and what they let through to a terminal. docs/cli.md has a session for each."""

from __future__ import annotations

import json
import re
import select
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import wal
from support.commands import run
from support.damage import remove_footer, truncate
from support.logs import HANG, SMALL, segments, tree
from wal._cli.exits import Exit
from wal._cli.rows.local import LocalRows

PROGRAM = [sys.executable, "-m", "wal"]


@pytest.fixture(autouse=True)
def _measure_briefly(monkeypatch):
    monkeypatch.setattr("wal._cli.commands.ls.MEASURED_S", 0)


@pytest.fixture
def log(tmp_path: Path, packed: bool) -> Path:
    """A log of two segments."""
    with wal.WAL.create(tmp_path / "log", b"node", segment_bytes=SMALL, sync=False) as log:
        for index in range(1, 8):
            log.save(wal.CommitState(index), [wal.Entry(index, b"value %d " % index * 100)])
    assert len(segments(tmp_path / "log")) == 2
    return tmp_path / "log"


def tear(log: Path) -> None:
    remove_footer(segments(log)[-1])
    truncate(segments(log)[-1], 150)
    (log / "live").unlink()  # or it would show that the save was synced


def corrupt(log: Path, number: int) -> None:
    segment = segments(log)[number]
    segment.write_bytes(segment.read_bytes().replace(b"value", b"valux", 1))


def test_exit_codes(log: Path, tmp_path: Path) -> None:
    def codes(*commands: str) -> list[int]:
        return [run(*command.split()[:1], log, *command.split()[1:])[0] for command in commands]

    reading = ("dump", "verify", "repair --dry-run")
    assert codes(*reading, "repair") == [Exit.OK] * 4
    tear(log)
    assert codes(*reading) == [Exit.FOUND] * 3
    assert codes("repair", "verify") == [Exit.OK] * 2
    corrupt(log, 0)
    assert codes(*reading, "repair", "repair --force") == [Exit.FOUND] * 5

    assert codes("dump --from x", "dump --more", "dumb") == [Exit.USAGE] * 3
    assert run("dump")[0] == Exit.USAGE
    assert run() == run("--help")
    assert run("--version") == (Exit.OK, f"wal {wal.__version__}\n")
    for command in ("dump", "verify", "repair", "follow", "bench", "ls"):
        assert run(command, tmp_path / "nowhere")[0] == Exit.SYSTEM
    for command in ("salvage", "copy"):
        assert run(command, tmp_path / "nowhere", tmp_path / "new")[0] == Exit.SYSTEM


def test_several_logs_at_once(log: Path, tmp_path: Path) -> None:
    """One that fails does not keep the others from being looked at."""
    with wal.open(tmp_path / "events") as events:
        events.append(b"an event")
    code, output = run("verify", tmp_path / "nowhere", log, tmp_path / "events")
    assert code == Exit.SYSTEM
    assert output.count("no damage") == 2
    assert output.count("  -> ") == 1
    corrupt(log, 0)
    assert run("verify", tmp_path / "nowhere", log)[0] == Exit.FOUND, "a missing log hides damage"
    code, output = run("verify", tmp_path)
    assert code == Exit.FOUND
    assert f"{tmp_path / 'events'}: no damage" in output


def test_reading_next_to_a_writer_changes_nothing(log: Path, tmp_path: Path) -> None:
    with wal.WAL.open(log) as writer:
        writer.save_entry([wal.Entry(8)])
        before = tree(log)
        for command in ("dump", "verify", "ls"):
            assert run(command, log)[0] == Exit.OK
        assert run("repair", log, "--dry-run")[0] == Exit.OK
        assert run("copy", log, tmp_path / "copy")[0] == Exit.OK
        assert run("repair", log)[0] == Exit.SYSTEM
        assert tree(log) == before


def test_force_truncates_at_damage_in_the_last_segment(log: Path) -> None:
    with wal.WAL.open(log) as writer:
        writer.save_entry([wal.Entry(8)])
    corrupt(log, -1)
    assert run("repair", log)[0] == Exit.FOUND
    assert "intact values or records after the damage would be removed" in run("repair", log, "--force", "--dry-run")[1]
    assert run("repair", log, "--force")[0] == Exit.OK
    assert run("verify", log)[0] == Exit.OK


def test_dump_selects_records(log: Path, tmp_path: Path) -> None:
    with wal.open(tmp_path / "events") as events:
        for index in range(1, 8):
            events.append(b"event %d" % index)

    def dump(path: Path, *options: str) -> list[int]:
        return [json.loads(line).get("index", 0) for line in run("dump", path, "--json", *options)[1].splitlines()]

    for path in log, tmp_path / "events":
        assert dump(path, "--from", "3", "--to", "5") == [3, 4, 5]
        assert dump(path, "--from", "7") == [7]
    assert dump(tmp_path / "events", "--last", "3") == [5, 6, 7]
    assert run("dump", log, "--last", "3", "--from", "2")[0] == Exit.USAGE
    everything = dump(log)
    for last in range(1, len(everything) + 1):  # also across segments
        assert dump(log, "--last", str(last)) == everything[-last:]


def test_dump_gives_empty_bytes_their_key(tmp_path: Path) -> None:
    def texts(name: str, *types: str) -> list[str | None]:
        rows = map(json.loads, run("dump", tmp_path / name, "--json")[1].splitlines())
        return [row.get("text") for row in rows if row["type"] in types]

    with wal.WAL.create(tmp_path / "log", sync=False) as log:
        log.save(wal.CommitState(1), [wal.Entry(1, b"")])
    assert texts("log", "ENTRY", "STATE") == ["", None]
    with wal.WAL.create(tmp_path / "etcd", registry=wal.etcd.registry(), sync=False) as log:
        log.save(None, [wal.etcd.Entry(index=1, term=1)])
        log.save_snap(wal.etcd.Snapshot(index=1, term=1))
    assert texts("etcd", "ENTRY", "SNAPSHOT")[-2:] == ["", ""]
    with wal.Queue(tmp_path / "queue", attempts=1) as queue:
        queue.put(b"")
        with pytest.raises(KeyError), queue.take():
            raise KeyError
    assert texts("queue", "JOB", "FAIL") == ["", ""]


def test_syncs_are_counted_once_in_any_byte_order(memory: Path) -> None:
    with wal.open(memory) as log:
        for _ in range(5):
            log.append(b"value")
    assert sum(json.loads(run("ls", memory, "--json")[1])["latencies"]) == 5


def test_lines_of_several_logs_name_their_log(tmp_path: Path) -> None:
    paths = [tmp_path / "events", tmp_path / "orders"]
    for path in paths:
        with wal.open(path) as log:
            log.append(b"value")
    assert [line.partition(": ")[0] for line in run("dump", *paths)[1].splitlines()] == [*map(str, paths)]
    found = run("dump", *paths, "--json")[1].splitlines()
    assert [json.loads(line)["path"] for line in found] == [*map(str, paths)]


def test_wrong_paths_are_explained(log: Path, tmp_path: Path) -> None:
    assert f"{tmp_path / 'nowhere'} does not exist" in run("ls", tmp_path / "nowhere")[1]
    (tmp_path / "empty").mkdir()
    assert f"There is no log in {tmp_path / 'empty'}." in run("ls", tmp_path / "empty")[1]
    code, output = run("dump", segments(log)[0])
    assert code == Exit.SYSTEM
    assert "Pass the log directory" in output
    before = tree(log)
    assert run("bench", log)[0] == Exit.USAGE
    assert tree(log) == before


class Event(wal.LogEntry):
    """An entry whose index the program cannot know."""

    def __init__(self, index: int, name: str) -> None:
        self.index, self.name = index, name

    def marshal(self) -> bytes:
        return json.dumps([self.index, self.name]).encode()

    @classmethod
    def unmarshal(cls, data: bytes) -> Event:
        return cls(*json.loads(data))


def test_records_of_any_class_are_shown(tmp_path: Path, packed: bool) -> None:
    with wal.WAL.create(tmp_path / "own", registry=wal.RecordRegistry(entry=Event)) as own:
        own.save_entry([Event(1, "one")])
    with wal.WAL.create(tmp_path / "etcd", registry=wal.etcd.registry()) as log:
        log.save(
            wal.etcd.HardState(term=1, vote=2, commit=1), [wal.etcd.Entry(term=1, index=1, data=b"\xff\0", type=1)]
        )

    assert run("dump", tmp_path / "own", "--from", "1")[1].endswith('  entry     [1, "one"]\n')
    output = run("dump", tmp_path / "etcd")[1]
    assert "         1  entry     term=1 entry_type=1 ff00\n" in output
    assert "  state     term=1 vote=2 commit=1\n" in output
    for name in ("own", "etcd"):
        assert run("verify", tmp_path / name)[0] == Exit.OK


def test_values_of_wal_open_are_shown_one_by_one(tmp_path: Path) -> None:
    with wal.open(tmp_path / "log") as values:
        values.extend([b"one", b"two", b"\0", b""])
    with wal.WAL.create(tmp_path / "other") as log:  # its program may use the same type of entry
        log.save_entry([wal.Entry(1, b"x", 66), wal.Entry(2, bytes(24), 66), wal.Entry(3, b"\xff" * 24, 66)])

    code, output = run("dump", tmp_path / "log", "--from", "2", "--json")
    found = [json.loads(line) for line in output.splitlines()]
    assert [(record["type"], record["index"], record.get("text")) for record in found] == [
        ("VALUE", 2, "two"),
        ("VALUE", 3, None),
        ("VALUE", 4, ""),
    ]
    assert code == Exit.OK
    assert "VALUE" not in run("dump", tmp_path / "other")[1]


@pytest.mark.slow
def test_nothing_reaches_the_terminal_unescaped(tmp_path: Path) -> None:
    """Neither from records nor from the names of files, also in errors."""
    evil = "\x1b[31m\u202e\udcff"
    path = tmp_path / (evil if sys.platform == "linux" else "\u202e")  # others restrict file names
    data = evil[:-1].encode()
    with wal.WAL.create(path, data) as log:
        log.save_entry([wal.Entry(1, data), wal.Entry(2, b"two\r\nlines")])
    outputs = [run(command, path)[1] for command in ("dump", "verify", "ls", "repair", "bench")]
    outputs += [run("dump", path, "--json")[1], run("dump", path, evil)[1], run("dump", tmp_path / "log", evil)[1]]
    assert r"two\r\nlines" in outputs[0]
    corrupt_bytes = segments(path)[0].read_bytes()
    segments(path)[0].write_bytes(corrupt_bytes[:20] + evil[:-1].encode() + corrupt_bytes[40:])
    outputs += [run(command, path)[1] for command in ("dump", "verify", "ls", "repair", "follow")]

    for output in outputs:
        assert output
        assert all(line.isprintable() for line in output.split("\n"))


def test_a_bug_has_its_own_exit_code(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wal, "inspect", lambda *_, **__: 1 / 0)
    code, output = run("verify", log)
    assert code == Exit.BUG
    assert "ZeroDivisionError" in output


@pytest.mark.posix("sending signals")
@pytest.mark.slow
def test_follow_shows_records_as_they_are_written(log: Path) -> None:
    with wal.WAL.open(log) as writer:
        for options, first in (["--last", "1"], 7), ([], 8):
            child = subprocess.Popen([*PROGRAM, "follow", str(log), "--json", *options], stdout=subprocess.PIPE)
            try:
                assert child.stdout
                while not select.select([child.stdout], [], [], 0.01)[0]:  # it may still be starting
                    writer.save_entry([wal.Entry(writer.last_index + 1)])
                assert first <= json.loads(child.stdout.readline())["index"] <= writer.last_index
                child.send_signal(signal.SIGINT)
                assert child.wait(HANG) == Exit.INTERRUPTED
            finally:
                child.kill()
                child.communicate()


def test_follow_continues_if_a_segment_is_removed_before_it_was_read(tmp_path: Path) -> None:
    with wal.open(tmp_path) as log:
        log.append(b"old")
        rows = LocalRows(tmp_path).follow(1)
        assert [row.data for row in next(rows)] == [b"old"]
        log.append(b"missed")
        log.trim(3)
        log.append(b"new")
        assert next(row.data for _ in range(3) for row in next(rows)) == b"new"


@pytest.mark.parametrize(
    ("redirection", "code", "error"),
    [
        ("| head -n 0; exit $PIPESTATUS", Exit.BROKEN_PIPE, ""),
        pytest.param(">/dev/full", Exit.SYSTEM, "wal: No space left on device\n", marks=pytest.mark.linux("/dev/full")),
        (">&-", Exit.OK, ""),
        ("2>&- >/dev/null", Exit.OK, ""),
    ],
)
@pytest.mark.posix("bash")
@pytest.mark.slow
def test_output_that_cannot_be_written(log: Path, redirection: str, code: Exit, error: str) -> None:
    with wal.WAL.open(log, sync=False) as writer:
        writer.save_entry([wal.Entry(index) for index in range(8, 5000)])  # more than a pipe holds
    command = f"{shlex.join(PROGRAM)} dump {log} {redirection}"
    done = subprocess.run(["bash", "-c", command], stderr=subprocess.PIPE, text=True, timeout=HANG)
    assert (done.returncode, done.stderr.partition("  -> ")[0]) == (code, error)


@pytest.mark.parametrize("missing", ["typer", "rich"])
def test_without_the_extra_the_error_says_what_to_install(missing: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, missing, None)
    assert run("dump") == (5, "wal: the command line needs typer and rich: pip install typer rich\n")


@pytest.mark.slow
def test_top_prints_to_a_pipe_until_it_is_closed(tmp_path):
    wal.open(tmp_path).close()
    with subprocess.Popen([*PROGRAM, "top", tmp_path], stdout=subprocess.PIPE, stderr=subprocess.PIPE) as top:
        assert top.stdout.readline().startswith(b"wal top")
        top.stdout.close()
        assert (top.stderr.read(), top.wait(HANG)) == (b"", Exit.BROKEN_PIPE)


def test_the_documentation_has_every_command_and_exit_code() -> None:
    text, help = (Path(__file__).parents[2] / "docs" / "cli.md").read_text("utf-8"), run("--help")[1]
    commands = re.findall(r"^\| `wal (\w+)` \|", text, re.MULTILINE)
    assert sorted(commands) == sorted(re.findall(r"^  (\w+) +[A-Z]", help.partition("Commands:")[2], re.MULTILINE))
    codes = re.findall(r"^\| (\d+) \|", text, re.MULTILINE)
    assert codes == re.findall(r"^    (\d+) +\w", help, re.MULTILINE)
    assert {int(code) for code in codes} == {*Exit}
