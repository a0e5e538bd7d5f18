"""Commands with the URL of a log. They read only, so its owner can go on."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

import wal
from support.commands import run
from support.logs import tree
from wal._cli.exits import Exit
from wal._cli.rows.remote import RemoteRows


@pytest.fixture
def log(tmp_path: Path) -> Iterator[wal.Log[bytes]]:
    """A log in a store, whose owner has it open, and that nobody else has changed in the end."""
    url = f"{tmp_path.as_uri()}/orders"
    with wal.open(url) as log:
        log.extend([b"one", b"two"])
        log.append(b"three")
        with wal.consumer(url, "mail") as mail:
            mail.commit(mail.poll(1)[-1][0])
        before = tree(tmp_path / "orders")
        yield log
        assert tree(tmp_path / "orders") == before
        assert log.append(b"four") == 4


def test_ls_shows_a_log_in_a_store(log: wal.Log[bytes], tmp_path: Path) -> None:
    url = f"{tmp_path.as_uri()}/orders"
    code, output = run("ls", url)
    assert code == Exit.OK
    assert f"log of wal.open, first index 1, last opened by process {os.getpid()} on " in output
    assert "  consumer mail: 2 behind\n" in output
    found = json.loads(run("ls", url, "--json")[1])
    assert (found["first_index"], found["last_index"]) == (1, 3)
    assert found["appended_s"] > 0
    for missing in f"{url}-2", tmp_path / "nowhere":
        assert run("ls", missing)[0] == run("ls", missing, url)[0] == Exit.SYSTEM


def test_values_in_a_store_are_shown(log: wal.Log[bytes], tmp_path: Path) -> None:
    url = f"{tmp_path.as_uri()}/orders"
    for options, expected in (
        ([], ["one", "two", "three"]),
        (["--last", "2"], ["two", "three"]),
        (["--from", "2", "--to", "2"], ["two"]),
    ):
        assert [json.loads(line)["text"] for line in run("dump", url, "--json", *options)[1].splitlines()] == expected
    assert run("verify", url) == (Exit.OK, f"{url}: no damage in 3 values\n")


def test_a_storage_can_be_verified_while_its_owner_releases_snapshots(tmp_path: Path) -> None:
    url = f"{tmp_path.as_uri()}/storage"
    storage, _ = wal.open_storage(url, retention=wal.Retention(snapshots=1))
    with storage:
        for index in range(1, 11):
            storage.save(wal.CommitState(index), [wal.Entry(index, b"")])
            if index == 5:
                storage.save_snap(wal.SnapshotData(index, b""))
                storage.release(wal.SnapshotData(index, b""))
        rows = RemoteRows(url).read()
        next(rows)  # it has found where to start
        storage.save_snap(wal.SnapshotData(10, b""))
        storage.release(wal.SnapshotData(10, b""))
        storage.save_entry([wal.Entry(11, b"last")])
        assert list(rows)[-1].data.endswith(b"last")


def test_follow_shows_new_values_in_a_store(tmp_path: Path) -> None:
    with wal.open(f"{tmp_path.as_uri()}/orders") as log:
        log.extend([b"one", b"two"])
        rows = RemoteRows(f"{tmp_path.as_uri()}/orders").follow(1)
        assert [row.data for row in next(rows)] == [b"two"]
        assert next(rows) == []
        log.append(b"three")
        assert [row.data for row in next(new for new in rows if new)] == [b"three"]


def test_a_log_in_a_store_is_copied_to_a_directory(tmp_path: Path) -> None:
    url = f"{tmp_path.as_uri()}/orders"
    with wal.open(url) as stored:
        for value in (b"one", b"two", b"three"):
            stored.append(value)
        stored.trim(2)
        assert run("copy", url, tmp_path / "new")[0] == Exit.OK
    with wal.open(tmp_path / "new") as log:
        assert list(log) == [(2, b"two"), (3, b"three")]
        assert log.append(b"four") == 4


def test_failed_jobs_of_a_queue_in_a_store(tmp_path: Path) -> None:
    url = f"{tmp_path.as_uri()}/jobs"
    with wal.Queue(url, attempts=1) as queue:
        queue.put(b"job 1", b"job 2")
        with pytest.raises(ValueError), queue.take():
            raise ValueError("error 1")
        assert f"wal jobs {url}" in " ".join(run("ls", url)[1].split())
        assert "ValueError: error 1\n            job 1\n" in run("jobs", url)[1]
        assert "try       job=1 attempts=1\n" in "".join(
            line[:22] + line[43:] for line in run("dump", url)[1].splitlines(keepends=True)
        )
        assert run("jobs", url, "--retry")[0] == Exit.USAGE
        queue.retry(*(job.index for job in queue.failed()))  # it is still the owner
    assert run("copy", url, tmp_path / "new")[0] == Exit.OK
    with wal.Queue(tmp_path / "new") as queue:
        assert len(queue) == 2


def test_a_state_machine_in_a_store_is_copied_with_its_snapshot(tmp_path: Path) -> None:
    def apply(state: list[int], event: bytes) -> None:
        state[0] += len(event)

    url = f"{tmp_path.as_uri()}/bank"
    with wal.StateMachine(url, apply, [0], snapshot_every=10) as bank:
        for _ in range(25):
            bank.update(b"event")
    assert run("verify", url)[0] == Exit.OK
    assert run("copy", url, tmp_path / "new")[0] == Exit.OK
    with wal.StateMachine(tmp_path / "new", apply, [0]) as bank:
        assert bank.state == [25 * 5]
    for part in (tmp_path / "bank" / "snapshots").iterdir():
        part.write_bytes(part.read_bytes()[:-1] + b"?")
    assert run("verify", url)[0] == Exit.FOUND


def test_a_storage_in_a_store(tmp_path: Path) -> None:
    url = f"{tmp_path.as_uri()}/node"
    storage, _ = wal.open_storage(url)
    with storage:
        storage.save(wal.CommitState(1), [wal.Entry(1, b"one"), wal.Entry(2, b"two")])
        storage.save_snap(wal.SnapshotData(1, b"one"))
        assert "storage, last opened by" in run("ls", url)[1]
        assert "         2  entry     two\n" in run("dump", url)[1]
        assert run("verify", url)[0] == Exit.OK
        assert "wal copy cannot copy it" in run("copy", url, tmp_path / "new")[1]
        for chunk in (tmp_path / "node" / "snapshots").iterdir():
            chunk.write_bytes(b"ONE")
        assert run("verify", url)[0] == Exit.FOUND


@pytest.mark.parametrize("is_released", [False, True])
def test_verify_reads_every_retained_object_of_a_storage(memory, is_released):
    """Also those that the newest snapshot covers: a fallback or a new version of a state machine needs them."""
    url = (memory / "node").as_uri()
    with wal.open_storage(url, retention=wal.Retention(snapshots=2))[0] as storage:
        for index in range(1, 8):
            storage.save(wal.CommitState(index), [wal.Entry(index)])
            if index % 2 == 0:
                storage.save_snap(snapshot := wal.SnapshotData(index, b"state"))
        if is_released:
            storage.release(snapshot)
    assert run("verify", url)[0] == Exit.OK
    for file in sorted((memory / "node" / "log").iterdir())[:-1]:
        file.rename(memory / "aside")
        assert run("verify", url)[0] == Exit.FOUND, file
        (memory / "aside").rename(file)


def test_a_guessed_index_selects_no_rows(tmp_path: Path) -> None:
    @dataclass
    class Order(wal.LogEntry):
        index: int

        def marshal(self):
            return b'{"index": 7, "order": %d}' % self.index

        @classmethod
        def unmarshal(cls, data):
            return cls(json.loads(data)["order"])

    url = (tmp_path / "store").as_uri()
    with wal.open_storage(url, registry=wal.RecordRegistry(entry=Order))[0] as storage:
        storage.save(None, [Order(index) for index in range(1, 10)])
    assert '"order": 9' in run("dump", url, "--from", "8")[1]


def test_verify_finds_damage_in_a_copy(tmp_path: Path) -> None:
    url = f"{tmp_path.as_uri()}/copy"
    with wal.open(tmp_path / "log") as log, wal.Replicator(tmp_path / "log", url):
        log.append(b"value")
    assert "copy of a directory" in run("ls", url)[1]
    assert run("verify", url) == (Exit.OK, f"{url}: no damage in 1 file\n")
    assert "wal restore" in run("dump", url)[1]
    for piece in (tmp_path / "copy" / "log").iterdir():
        piece.write_bytes(piece.read_bytes().replace(b"value", b"valux"))
    code, output = run("verify", url)
    assert code == Exit.FOUND
    assert "-> The damage is in a store. Restore the log from a backup." in output


def test_other_commands_say_what_to_use_for_urls(tmp_path: Path) -> None:
    for arguments in (["top"], ["metrics"], ["repair"], ["bench"], ["salvage", tmp_path / "new"]):
        code, output = run(*arguments[:1], "s3://bucket/orders", *arguments[1:])
        assert code == Exit.USAGE
        assert "expected a directory, not a URL" in output
    for url in "s3://", "nfs://server/orders", "postgresql://host/database":
        assert run("ls", url)[0] == run("dump", url)[0] == run("restore", url, tmp_path / "new")[0] == Exit.USAGE


@pytest.mark.parametrize("command", [["dump"], ["dump", "--from", "3"], ["verify"]], ids=" ".join)
def test_a_record_of_an_unknown_type_is_reported_with_its_object(tmp_path: Path, command: list[str]) -> None:
    url = f"{tmp_path.as_uri()}/node"
    with wal.open_storage(url)[0] as storage:
        storage.save(None, [wal.Entry(1, b"one")])
        storage._backend._create_object([(99, b"new")], 1)
    code, output = run(*command, url)
    assert code == Exit.FOUND
    assert "3 at byte 0: record type 99 is unknown; a newer release may have written it" in output
