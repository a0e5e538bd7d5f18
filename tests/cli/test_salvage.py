"""``wal salvage``: what is intact keeps its index, and the new log is of the same kind."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import wal
from support.commands import run
from support.damage import overwrite
from support.machines import REGISTRY, Books, Checkpoint, Progress, books_after, pay, payment
from wal._backup.salvaging.scan import LogScan
from wal._cli.exits import Exit
from wal._disk import processes
from wal._values.log import Log


def salvage(path: Path, value: bytes) -> tuple[Path, str]:
    """Damage a value, salvage the log, and return the new one and the output."""
    (segment,) = (file for file in path.glob("*.wal") if value in file.read_bytes())
    segment.write_bytes(segment.read_bytes().replace(value, b"!" + value[1:], 1))
    new = path.with_name("new")
    code, output = run("salvage", path, new)
    assert code == Exit.OK
    assert run("verify", new)[0] == Exit.OK
    return new, output


def test_a_salvaged_queue_has_all_waiting_jobs(tmp_path: Path) -> None:
    """If indexes changed, the records of finished jobs would refer to others, and these would be lost."""
    with wal.Queue(tmp_path / "jobs") as queue:
        for number in range(30):
            queue.put(b"job %02d" % number)
        for _ in range(10):
            with queue.take():
                pass
    new, output = salvage(queue.path, b"job 05")
    assert f"Open it with wal.Queue({json.dumps(str(new))}" in output
    assert "delivered again" in output
    with wal.Queue(new) as queue:
        assert len(queue) == 20
        for number in range(10, 30):
            with queue.take(timeout_s=0) as job:
                assert job == b"job %02d" % number
        assert len(queue) == 0


def test_a_salvaged_state_machine_has_its_snapshots(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    def apply(state: list[int], event: bytes) -> None:
        state[0] += len(event)

    with wal.StateMachine(tmp_path / "bank", apply, [0], snapshot_every=10) as bank:
        for number in range(32):
            bank.update(b"event %02d" % number)
    new, output = salvage(bank.path, b"event 15")
    assert "wal.StateMachine" in output
    with wal.StateMachine(new, apply, [0]) as bank:
        assert bank.state == [32 * 8]
        assert bank.update(b"new") == 33
    assert not caplog.records

    new.rename(tmp_path / "bank 2")
    new, _ = salvage(tmp_path / "bank 2", b"event 30")
    with wal.StateMachine(new, apply, [0]) as bank:
        assert bank.state == [31 * 8 + 3]
    assert "events 31 to 31 were lost" in caplog.text


def test_salvaged_values_keep_their_times(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with wal.open(tmp_path / "log") as log:
        for year in range(3):
            monkeypatch.setattr(time, "time_ns", lambda year=year: (1 + year) * 400 * 86_400 * 10**9)
            log.append(b"value %d" % year)
    monkeypatch.undo()
    new, _ = salvage(log.path, b"value 1")
    times = [json.loads(line)["time"][:4] for line in run("dump", new, "--json")[1].splitlines()]
    assert times == ["1971", "1973"]


def test_what_is_lost_is_listed(tmp_path: Path) -> None:
    with wal.open(tmp_path / "log") as log:
        for number in range(1, 10):
            log.append(b"value %d" % number)
    (segment,) = log.path.glob("*.wal")
    segment.write_bytes(segment.read_bytes().replace(b"value 5", b"value ?"))
    assert "value 5 is lost; 8 of 9 are intact" in run("verify", log.path)[1]
    found = json.loads(run("salvage", log.path, tmp_path / "new", "--json")[1].splitlines()[-1])
    assert found["saved"] == [{"from": 1, "to": 4}, {"from": 6, "to": 9}]
    assert found["lost"] == [{"from": 5, "to": 5}]


def test_what_is_appended_meanwhile_is_not_reported_as_lost(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with wal.open(tmp_path / "log") as log:
        for number in range(1, 10):
            log.append(b"value %d" % number)
        (segment,) = log.path.glob("*.wal")
        overwrite(segment, segment.read_bytes().index(b"value 5"), b"?")
        batches = LogScan.batches

        def read_and_append(rows: LogScan) -> Iterator[Any]:
            yield from batches(rows)
            log.append(b"more")

        monkeypatch.setattr(LogScan, "batches", read_and_append)
        assert "value 5 is lost; 8 of 9 are intact" in run("verify", log.path)[1]


def test_readers_skip_what_is_lost(tmp_path: Path) -> None:
    path = tmp_path / "log"
    with wal.open(path) as log:
        for number in range(1, 10):
            log.append(b"value %d" % number)
        with wal.consumer(path, "shipper") as consumer:
            consumer.commit(consumer.poll(4)[-1][0])
    new, output = salvage(path, b"value 5")
    assert "saved  1 to 4\nlost   5\nsaved  6 to 9\n" in output
    left = [(number, b"value %d" % number) for number in (1, 2, 3, 4, 6, 7, 8, 9)]
    with wal.open(new) as log:
        assert list(log) == list(log.follow(timeout_s=0)) == left
        assert list(log.read(3, 6)) == left[2:4]
        assert list(log.read(5, 7)) == left[4:5]
        with pytest.raises(wal.UnavailableError, match="value 5 is lost"):
            log[5]
        assert log[6] == b"value 6"
        with wal.consumer(new, "shipper") as consumer:
            assert consumer.poll() == left[4:]
        assert log.append(b"value 10") == 10

    async def read(start: int, stop: int) -> list[tuple[int, bytes]]:
        async with await wal.aio.open(new, "r") as log:
            return [value async for value in log.read(start, stop)]

    assert asyncio.run(read(3, 6)) == left[2:4]


def test_a_salvaged_log_starts_and_ends_where_the_damaged_one_did(tmp_path: Path) -> None:
    path = tmp_path / "log"
    with wal.open(path) as log:
        log.extend([b"old"] * 5)
        log.trim(6)
        log.append(b"value 6")
        log.append(b"value 7")
        log.append(b"value 8")
    new, output = salvage(path, b"value 8")
    assert "lost   8\n" in output
    with wal.open(new) as log:
        assert (log.first_index, log.last_index) == (6, 8)
        assert log.append(b"new") == 9
        assert list(log) == [(6, b"value 6"), (7, b"value 7"), (9, b"new")]


def test_the_kind_of_a_log_is_known_without_intact_segment_heads(tmp_path: Path) -> None:
    with wal.Queue(tmp_path / "jobs") as queue:
        queue.put(b"first")
        queue.put(b"second")
    (segment,) = queue.path.glob("*.wal")
    segment.write_bytes(bytes(40) + segment.read_bytes()[40:])
    assert "wal.Queue" in run("salvage", queue.path, tmp_path / "new")[1]
    with wal.Queue(tmp_path / "new") as queue, queue.take(timeout_s=0) as job:
        assert job == b"first"


def make_numbered(path: Path, *, segment_bytes: int) -> list[Path]:
    """Append 400 values of 1 KB, and return the segments."""
    log: Log[bytes] = Log(path, None, segment_bytes=segment_bytes, sync=False)
    with log:
        for number in range(1, 401):
            log.append(b"%d " % number + bytes(1000))
    return sorted(path.glob("*.wal"))


def check_salvaged(path: Path, lost: range) -> None:
    """Check that all other values are saved, and have the right indexes."""
    assert f"; {400 - len(lost)} of 400 are intact" in run("verify", path)[1]
    new = path.with_name("new")
    assert run("salvage", path, new)[0] == Exit.OK
    with wal.open(new, "r") as log:
        found = [(index, int(value.split()[0])) for index, value in log]
    assert found == [(number, number) for number in range(1, 401) if number not in lost]


@pytest.mark.parametrize(("source", "target", "lost"), [(40, 200, range(195, 213)), (200, 40, range(39, 57))])
def test_blocks_in_the_wrong_place_cost_only_what_was_there(
    tmp_path: Path, source: int, target: int, lost: range
) -> None:
    (segment,) = make_numbered(tmp_path / "log", segment_bytes=1 << 24)
    blocks = segment.read_bytes()[source << 10 : source + 16 << 10]
    overwrite(segment, target << 10, blocks)
    check_salvaged(tmp_path / "log", lost)


@pytest.mark.parametrize(("source", "target"), [(1, 4), (4, 1)])
def test_a_segment_in_the_wrong_place_costs_only_what_was_there(tmp_path: Path, source: int, target: int) -> None:
    segments = make_numbered(tmp_path / "log", segment_bytes=1 << 16)
    first, end = (int(segment.stem[17:], 16) for segment in segments[target : target + 2])
    segments[target].write_bytes(segments[source].read_bytes())
    check_salvaged(tmp_path / "log", range(first, end))


def test_a_value_that_is_lost_at_the_end_keeps_its_index_after_a_reboot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with wal.open(tmp_path / "log") as log:
        log.append(b"value 1")
        log.append(b"value 2")
    monkeypatch.setattr(processes, "boot_id", lambda: 7)
    new, output = salvage(log.path, b"value 2")
    assert "lost   2\n" in output
    with wal.open(new) as log:
        assert log.append(b"new") == 3


def test_other_files_are_no_snapshots(tmp_path: Path) -> None:
    with wal.open(tmp_path / "log") as log:
        log.append(b"value 1")
        log.append(b"value 2")
    (log.path / "2026-12-01.snap").touch()
    salvage(log.path, b"value 1")
    assert run("verify", log.path)[0] == Exit.FOUND


@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize("position", [2, 3])
def test_a_consumer_gets_past_a_value_that_is_lost_at_the_end(tmp_path: Path, position: int, is_stored: bool) -> None:
    """Otherwise it could not start, or a full log would wait for it forever."""
    path, place = tmp_path / "log", str(tmp_path / "new")
    with wal.open(path) as log, wal.consumer(path, "shipper") as consumer:
        for number in range(1, 4):
            log.append(b"value %d" % number)
        consumer.commit(consumer.poll(position)[-1][0])
    salvage(path, b"value 3")
    if is_stored:
        place = f"{tmp_path.as_uri()}/store"
        assert run("copy", tmp_path / "new", place)[0] == Exit.OK
    with wal.consumer(place, "shipper") as consumer:
        assert consumer.poll(timeout_s=0) == []
        assert (consumer.position, consumer.lag) == (3, 0)
        consumer.commit(3)
        with wal.open(place) as log:
            log.append(b"value 4")
        assert consumer.poll() == [(4, b"value 4")]
    with wal.consumer(place, "shipper") as consumer:
        assert consumer.position == 3


def test_an_event_that_needs_a_lost_one_can_be_accepted(tmp_path: Path) -> None:
    is_strict = True

    def apply(balance: list[int], event: bytes) -> None:
        if is_strict and balance[0] + int(event) < 0:
            raise ValueError("there is not that much")
        balance[0] += int(event)

    with wal.StateMachine(tmp_path / "bank", apply, [0]) as bank:
        for event in b"+500", b"-400", b"+7":
            bank.update(event)
    new, _ = salvage(bank.path, b"+500")
    with pytest.raises(ValueError, match="not that much") as error:
        wal.StateMachine(new, apply, [0])
    (note,) = error.value.__notes__
    assert "event 2 of" in note
    assert "Make apply accept or ignore it" in note
    is_strict = False
    with wal.StateMachine(new, apply, [0], snapshot_every=1) as bank:
        bank.update(b"+1000")
    is_strict = True
    with wal.StateMachine(new, apply, [0]) as bank:
        assert bank.state == [607]


@pytest.mark.parametrize("has_registry", [False, True])
def test_a_registry_is_asked_for_only_if_none_was_given(memory: Path, has_registry: bool) -> None:
    with wal.open_storage(memory / "log", registry=REGISTRY)[0] as storage:
        for unit in "first", "second":
            [index] = storage.save(Progress(wal.NEXT), [payment()])
            storage.save_snap(Checkpoint(index, unit))
    segment = max(storage.path.glob("*.wal"))
    segment.write_bytes(segment.read_bytes().replace(b"second", b"secant"))
    options = ["--registry", "support.machines:REGISTRY"] if has_registry else []
    _, output = run("salvage", storage.path, memory / "new", *options)
    assert "which indexes are lost is unknown" in output
    assert ("--registry" in output) != has_registry


def test_a_machine_with_a_registry_ends_at_the_damage_as_the_help_says(memory: Path) -> None:
    with wal.StateMachine(memory / "log", pay, Books(), registry=REGISTRY) as books:
        for cents in 1, 1, 777, 1:
            books.update(payment(cents))
    new, _ = salvage(books.path, b"777")
    with wal.StateMachine(new, pay, Books(), registry=REGISTRY) as books:
        assert books.state == books_after(2)
    text = " ".join(run("salvage", "--help")[1].split())
    assert "a state machine without registry= keeps every intact value" in text
    assert "a state machine with registry= cannot have gaps" in text
