"""``wal copy DIRECTORY URL``: a log that moves to a store, where its program continues with it."""

from __future__ import annotations

from pathlib import Path

import pytest

import wal
from support.commands import run
from support.failing_store import FailingStore
from wal._backup import copy_to_store as upload
from wal._backup.copy_to_store import copy_to_store
from wal._cli.exits import Exit
from wal.stores import DirectoryStore, MemoryStore


def add(state: list[int], event: bytes) -> None:
    state[0] += int(event)


def test_a_log_with_its_consumers(tmp_path, any_backend, monkeypatch):
    open_store = (lambda: DirectoryStore(tmp_path / "store")) if any_backend.is_local else any_backend
    monkeypatch.setattr(upload, "ENOUGH_BYTES", 100)
    path = tmp_path / "log"
    with wal.open(path) as log, wal.consumer(path, "mail") as mail:
        log.extend([b"%d" % index for index in range(1, 101)])
        log.append(bytes(1000))
        mail.commit(mail.poll(30)[-1][0])
        assert copy_to_store(path, open_store()) == "wal.open"
        expected = list(log)
    with wal.open(open_store()) as copied, wal.consumer(open_store(), "mail") as mail:
        assert list(copied) == expected
        assert copied[50] == b"50"
        assert copied.append(b"more") == 102
        assert mail.position == 30
        assert mail.poll(1) == [(31, b"31")]
        mail.commit(31)
        assert copied.trim(40) > 30


def test_a_consumer_may_wait_for_the_copy(tmp_path: Path) -> None:
    store, path = MemoryStore(), tmp_path / "log"
    with wal.open(path) as log, wal.consumer(path, "mail") as mail:
        log.extend([b"1", b"2"])
        mail.commit(mail.poll()[-1][0])
    with wal.consumer(store, "search", missing_ok=True) as search:
        copy_to_store(path, store)
        with wal.open(store, keep=wal.Keep(consumed=True)) as log:
            log.append(b"3")
            assert log.first_index == 1
            assert search.poll() == [(1, b"1"), (2, b"2"), (3, b"3")]


def test_the_command_needs_a_place_without_a_log(tmp_path: Path) -> None:
    path, url = tmp_path / "log", f"{tmp_path.as_uri()}/stored"
    with wal.open(path) as log:
        log.append(b"one")
    assert run("copy", path, url) == (Exit.OK, f'{url} is complete. Open it with wal.open("{url}", ...)\n')
    assert "last opened by process" in run("ls", url)[1]
    with wal.open(url) as log:
        code, output = run("copy", path, url)
        assert code == Exit.SYSTEM
        assert "here already; use another URL" in output
        assert log.append(b"two") == 2
    assert run("copy", url, f"{url}-2")[0] == Exit.USAGE


@pytest.mark.slow(everywhere=True)
def test_a_state_machine_whose_old_events_were_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wal._values.log.SEGMENT_BYTES", 4096)
    path, url = tmp_path / "bank", f"{tmp_path.as_uri()}/stored"
    with wal.StateMachine(path, add, [0], snapshot_every=100) as bank:
        for _ in range(1050):
            bank.update(b"1")
    with wal.open(path, "r") as reader:
        first = reader.first_index
    assert run("copy", path, url)[0] == Exit.OK
    with wal.open(url, "r") as reader:
        assert (reader.first_index, reader.last_index) == (first, 1050)
    with wal.StateMachine(url, add, [0], snapshot_every=100) as bank:
        assert bank.state == [1050]
        for _ in range(300):
            bank.update(b"1")
    with wal.StateMachine(url, add, [0]) as bank:
        assert bank.state == [1350]


def test_a_queue(tmp_path: Path) -> None:
    path, url = tmp_path / "jobs", f"{tmp_path.as_uri()}/stored"
    with wal.Queue(path, attempts=1) as queue:
        queue.put(b"done", b"failed", b"waits")
        with queue.take():
            pass
        with pytest.raises(ValueError, match="no"), queue.take():
            raise ValueError("no")
    assert run("copy", path, url)[0] == Exit.OK
    with wal.Queue(url) as queue:
        assert [job.data for job in queue.failed()] == [b"failed"]
        with queue.take() as job:
            assert job == b"waits"
        assert len(queue) == 0


def test_a_salvaged_log_keeps_its_gaps(tmp_path: Path) -> None:
    path, store = tmp_path / "log", MemoryStore()
    with wal.open(path) as log:
        for value in b"one", b"two", b"three", b"four":
            log.append(value)
    for segment in path.glob("*.wal"):
        segment.write_bytes(segment.read_bytes().replace(b"two", b"TWO").replace(b"four", b"FOUR"))
    assert run("salvage", path, tmp_path / "new")[0] == Exit.OK
    with wal.open(tmp_path / "new", "r") as log:
        values, last = list(log), log.last_index
    copy_to_store(tmp_path / "new", store)
    with wal.open(store) as log:
        assert list(log) == values == [(1, b"one"), (3, b"three")]
        assert list(log.follow(2, timeout_s=0)) == [(3, b"three")]
        assert log.last_index == last
        assert log.append(b"five") == last + 1
        assert list(log.read(4)) == [(last + 1, b"five")]


def test_an_interrupted_copy_cannot_be_opened_and_starts_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upload, "ENOUGH_BYTES", 100)
    path = tmp_path / "bank"
    with wal.StateMachine(path, add, [0], snapshot_every=100) as bank:
        for _ in range(150):
            bank.update(b"1")
    with wal.consumer(path, "mail") as mail:
        mail.commit(mail.poll(10)[-1][0])
    store, requests = FailingStore(), 0

    def interrupt(request: str, number: int) -> None:
        nonlocal requests
        if request == "create":
            requests += 1
            if requests == wanted:
                raise KeyboardInterrupt

    wanted, is_complete = 2, False  # the first ones are a claim and a fence
    while not is_complete:
        wanted, requests = wanted + 1, 0
        store.before = interrupt  # type: ignore[method-assign]
        try:
            copy_to_store(path, store)
            is_complete = True
        except KeyboardInterrupt:
            del store.before
            with pytest.raises(wal.WALExistsError, match="run wal copy again"):
                wal.open(store, "r")
            with pytest.raises(wal.WALExistsError, match="run wal copy again"):
                wal.StateMachine(store, add, [0])
    del store.before
    assert wanted > 10
    with wal.StateMachine(store, add, [0]) as bank, wal.consumer(store, "mail") as mail:
        assert bank.state == [150]
        assert mail.position == 10


def test_a_program_that_opens_the_log_too_early_does_not_stop_the_copy(tmp_path: Path) -> None:
    with wal.open(tmp_path / "log") as log:
        log.append(b"one")
    store, refused = FailingStore(), 0

    def open_early(request: str, number: int) -> None:
        nonlocal refused
        if request == "create" and number == 3:  # after the first object of the copy
            del store.before
            with pytest.raises(wal.WALExistsError):
                wal.open(store)
            refused += 1

    store.before = open_early  # type: ignore[method-assign]
    copy_to_store(tmp_path / "log", store)
    assert refused == 1
    with wal.open(store, "r") as reader:
        assert list(reader) == [(1, b"one")]


def test_what_cannot_be_copied_leaves_the_place_free(tmp_path: Path) -> None:
    storage, _ = wal.open_storage(tmp_path / "storage")
    storage.close()
    url = f"{tmp_path.as_uri()}/stored"
    assert f"wal replicate {tmp_path / 'storage'} {url}" in run("copy", tmp_path / "storage", url)[1]
    assert run("copy", tmp_path / "nowhere", url)[0] == Exit.SYSTEM
    assert not wal.exists(url)
