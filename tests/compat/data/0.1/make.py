"""
Write one log of every kind. `logs.tar.xz` is the output of this script in 0.1.

    python make.py DIRECTORY        makes DIRECTORY and the logs in it

The programs end as real ones do: some close their logs, some are killed.
"""

import json
import os
import sys
import traceback
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import wal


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


def in_child(make) -> None:
    """Run a function in a process that ends without closing anything."""
    if not (pid := os.fork()):
        code = 1
        try:
            make()
            code = 0
        except BaseException:
            traceback.print_exc()
        os._exit(code)
    if os.waitpid(pid, 0)[1]:
        sys.exit(f"{make.__name__} failed")


def values() -> None:
    with wal.open("values") as log:
        for value in VALUES:
            log.append(value)
        log.extend(VALUES * 20)


def killed() -> None:
    log = wal.open("killed")
    log.extend([b"one", b"two"])
    log.append(b"three")


def torn() -> None:
    log = wal.open("torn")
    log.append(b"whole")
    log.append(b"t" * 3000)


def segments() -> None:
    with wal.open("segments", keep=wal.Keep(bytes=1_000_000)) as log:
        for number in range(300):
            log.append(b"%06d" % number * 1000)


def typed() -> None:
    with wal.open("typed", codec=CODEC) as log:
        log.append(Opened("ada"))
        log.extend([Moved("ada", 500), Moved("bob", -3)])


def consumers() -> None:
    with wal.open("consumers") as log:
        log.extend([b"%d" % number for number in range(1, 101)])
    for name, count in ("shipper", 10), ("audit-2", 100):
        with wal.consumer("consumers", name) as values:
            values.poll(max_values=count)
            values.commit(count)
    with wal.consumer("consumers", "new") as values:
        values.poll(max_values=5)


def queue() -> None:
    jobs = wal.Queue("queue", attempts=1, retry_delay_s=0.01)
    jobs.put(*(b"job %d" % number for number in range(1, 11)))
    for _ in range(3):
        with jobs.take():
            pass
    with suppress(ValueError), jobs.take():
        raise ValueError("this one fails")
    with jobs.take():
        pass
    jobs.close()


def queue_killed() -> None:
    jobs = wal.Queue("queue-killed", wal.JSON(Moved))
    jobs.put(*(Moved("ada", number) for number in range(1, 6)))
    with jobs.take():
        pass
    jobs.take().__enter__()  # in progress when the process ends


def machine() -> None:
    with wal.StateMachine("machine", apply, Bank(), codec=CODEC, snapshot_every=10) as bank:
        for number in range(25):
            bank.update(Moved("ada" if number % 2 else "bob", number))


def machine_short() -> None:
    with wal.StateMachine("machine-short", apply, Bank(), codec=CODEC, snapshot_every=10, keep_events=False) as bank:
        for number in range(45):
            bank.update(Moved("ada", number))


def entries() -> None:
    with wal.WAL.create("entries", metadata=b"node-1", segment_bytes=20_000, replace=True) as log:
        for index in range(1, 401):
            log.save(wal.CommitState(index // 2), [wal.Entry(index, b"%d" % index * 30)])
        log.save(None, [wal.Entry(390, b"replaced")])
        log.save_snap(wal.SnapshotMarker(150))


def records() -> None:
    with wal.WAL.create("records", registry=wal.RecordRegistry(entry=Put)) as log:
        log.save(None, [Put(index, f"key {index}") for index in range(1, 51)])


def storage() -> None:
    store, _ = wal.open_storage("storage")
    for index in range(1, 101):
        store.save(wal.CommitState(index), [wal.Entry(index, b"%d" % index)])
        if index % 40 == 0:
            store.save_snap(wal.SnapshotData(index, b"state %d" % index))
    store.close()


def remote() -> None:
    place = f"file://{Path('remote').absolute()}"
    Path("remote").mkdir()
    with wal.open(f"{place}/log") as log:
        log.extend(VALUES)
        log.append(b"last")
    with wal.consumer(f"{place}/log", "shipper") as found:
        found.poll(max_values=2)
        found.commit(2)
    with wal.Queue(f"{place}/queue") as jobs:
        jobs.put(b"a", b"b", b"c")
        with jobs.take():
            pass
    with wal.StateMachine(f"{place}/machine", apply, Bank(), codec=CODEC, snapshot_every=10) as bank:
        for number in range(25):
            bank.update(Moved("ada", number))
    store, _ = wal.open_storage(f"{place}/storage")
    for index in range(1, 31):
        store.save(wal.CommitState(index), [wal.Entry(index, b"%d" % index)])
    store.save_snap(wal.SnapshotData(20, b"state 20"))
    store.close()


def copied() -> None:
    place = f"file://{Path('copy').absolute()}"
    with wal.open("copied") as log, wal.Replicator("copied", place) as replicator:
        for _ in range(3):
            log.extend(VALUES)
            replicator.sync()


def main() -> None:
    root = Path(sys.argv[1])
    root.mkdir(parents=True)
    os.chdir(root)
    for make in (values, killed, torn, segments, typed, consumers, queue, queue_killed, machine, machine_short,
                 entries, records, storage, remote, copied):  # fmt: skip
        in_child(make)
    segment = next(Path("torn").glob("*.wal"))
    data = segment.read_bytes()
    cut = data.index(b"t" * 3000) + 1000
    segment.write_bytes(data[:cut] + bytes(len(data) - cut))  # a power cut in the middle of the last append
    Path("torn/tail").unlink(missing_ok=True)


if __name__ == "__main__":
    main()
