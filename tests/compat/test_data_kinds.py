"""Every kind of log that the releases from 0.1 on wrote opens with all of its contents."""

import json
from dataclasses import dataclass, field
from pathlib import Path

import pytest

import wal
from compat.released import unpack, written_since


@dataclass
class Opened:
    account: str


@dataclass
class Moved:
    account: str
    cents: int


@dataclass
class Bank:
    balances: dict[str, int] = field(default_factory=dict)


@dataclass(frozen=True)
class Put(wal.LogEntry):
    index: int
    key: str

    def marshal(self) -> bytes:
        return json.dumps([self.index, self.key]).encode()

    @classmethod
    def unmarshal(cls, data: bytes) -> "Put":
        return cls(*json.loads(data))


def apply(bank: Bank, event: Opened | Moved) -> None:
    bank.balances[event.account] = bank.balances.get(event.account, 0) + getattr(event, "cents", 0)


CODEC = wal.JSON(Opened, Moved)
VALUES = [b"", b"x", "h\u00e4user".encode(), bytes(range(256)), b"v" * 5000]


@pytest.fixture(autouse=True, params=written_since("0.1"))
def _samples(request, memory, monkeypatch):
    folder = "" if request.param == "0.1" else "logs"
    unpack(f"{request.param}/logs.tar.xz", memory, folder)
    with monkeypatch.context() as patch:
        patch.chdir(memory / folder)
        yield


def test_values():
    with wal.open("values") as log:
        assert [value for _, value in log] == VALUES * 21
        assert log.append(b"new") == 106


def test_killed():
    with wal.open("killed") as log:
        assert list(log) == [(1, b"one"), (2, b"two"), (3, b"three")]


def test_torn():
    with wal.open("torn") as log:
        assert list(log) == [(1, b"whole")]
        assert log.append(b"new") == 2


def test_segments():
    with wal.open("segments", keep=wal.Keep(bytes=1_000_000)) as log:
        found = list(log)
        assert found[-1] == (300, b"%06d" % 299 * 1000) and len(found) > 50
        assert [index for index, _ in found] == list(range(found[0][0], 301))


def test_typed():
    with wal.open("typed", codec=CODEC) as log:
        assert [value for _, value in log] == [Opened("ada"), Moved("ada", 500), Moved("bob", -3)]


def test_consumers():
    for name, first in ("shipper", 11), ("new", 1):
        with wal.consumer("consumers", name) as found:
            assert found.poll()[0] == (first, b"%d" % first), name
    with wal.consumer("consumers", "audit-2") as found:
        assert found.lag == 0


def test_queue():
    with wal.Queue("queue", attempts=1) as jobs:
        [failed] = jobs.failed()
        assert (failed.job, failed.index) == (b"job 4", 4) and "this one fails" in failed.error
        for number in range(6, 11):
            with jobs.take(timeout_s=5) as job:
                assert job == b"job %d" % number


def test_queue_killed():
    with wal.Queue("queue-killed", wal.JSON(Moved)) as jobs:
        found = []
        for _ in range(4):
            with jobs.take(timeout_s=10) as job:
                found.append(job.cents)
        assert sorted(found) == [2, 3, 4, 5], found


def test_machine():
    with wal.StateMachine("machine", apply, Bank(), codec=CODEC, snapshot_every=10) as bank:
        assert bank.state.balances == {"bob": 156, "ada": 144}
    with wal.open("machine", "r") as log:
        assert len(list(log)) == 25


def test_machine_short():
    with wal.StateMachine("machine-short", apply, Bank(), codec=CODEC, snapshot_every=10, keep_events=False) as bank:
        assert bank.state.balances == {"ada": 990}


def test_entries():
    log, metadata, state, found = wal.read_wal("entries")
    with log:
        assert (metadata, state.committed, len(found)) == (b"node-1", 200, 390)
        assert found[0] == wal.Entry(1, b"1" * 30) and found[-1] == wal.Entry(390, b"replaced")
        log.save(None, [wal.Entry(391, b"new")])
    log, _, _, found = wal.read_wal("entries", wal.SnapshotMarker(150))
    log.close()
    assert found[0].index == 151


def test_records():
    found = wal.WALReader("records", registry=wal.RecordRegistry(entry=Put)).read_all().entries
    assert found == [Put(index, f"key {index}") for index in range(1, 51)]


def test_storage():
    store, recovered = wal.open_storage("storage")
    store.close()
    assert recovered.snapshot.data == b"state 80" and [entry.index for entry in recovered.entries] == list(
        range(81, 101)
    )


def test_remote():
    place = Path("remote").absolute().as_uri()
    with wal.open(f"{place}/log") as log:
        assert [value for _, value in log] == [*VALUES, b"last"]
        assert log.append(b"new") == 7
    with wal.consumer(f"{place}/log", "shipper") as found:
        assert found.poll()[0][0] == 3
    with wal.Queue(f"{place}/queue") as jobs:
        for expected in b"b", b"c":
            with jobs.take(timeout_s=10) as job:
                assert job == expected
    with wal.StateMachine(f"{place}/machine", apply, Bank(), codec=CODEC) as bank:
        assert bank.state.balances == {"ada": 300}
    store, recovered = wal.open_storage(f"{place}/storage")
    store.close()
    assert recovered.snapshot.data == b"state 20" and [entry.index for entry in recovered.entries] == list(
        range(21, 31)
    )


def test_copied():
    wal.restore(Path("copy").absolute().as_uri(), "restored")
    with wal.open("restored", "r") as log:
        assert [value for _, value in log] == VALUES * 3
