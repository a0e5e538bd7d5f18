"""
Write logs with the calls that 1.3.4 accepted and 2.0 refuses. `refused.tar.xz` is the output of this script in 1.3.4.

    python make_refused.py DIRECTORY

Each case is written to a plain WAL, a storage and a store, wherever that release accepted it. `expected.json` has what
it then read from each log.
"""

import ctypes
import decimal
import json
import os
import shutil
import sys
import warnings
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

import wal


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int
    key: str = ""


@dataclass
class Vote(wal.JSONRecord, wal.HardState):
    term: int = 0
    committed: int = 0


@dataclass
class Total(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    total: int = 0


@dataclass
class Offset(wal.JSONRecord, wal.HardState):
    term: int = 0


@dataclass
class Forgetful(wal.LogEntry):
    index: int
    key: str = ""

    def marshal(self):
        return b"%d" % self.index

    @classmethod
    def unmarshal(cls, data):
        return cls(int(data))


@dataclass
class Salted(wal.Snapshot):
    """Its bytes differ each time, as with encryption."""

    index: int = 0
    total: int = 0

    def marshal(self):
        return b"%d %d %b" % (self.index, self.total, os.urandom(8).hex().encode())

    @classmethod
    def unmarshal(cls, data):
        return cls(*map(int, data.split()[:2]))


@wal.LogEntry.register
class Loose(wal.JSONRecord, msgspec.Struct, dict=True):
    index: int


@dataclass
class Case:
    write: object
    hosts: list[str]
    classes: dict = field(default_factory=dict)

    @property
    def registry(self):
        return wal.RecordRegistry(**{"entry": Put, "state": Vote, "snapshot": Total} | self.classes)


CASES = {}
STORAGES = "storage store"


def case(hosts=f"plain {STORAGES}", **classes):
    return lambda write: CASES.setdefault(write.__name__, Case(write, hosts.split(), classes))


def puts(first, last, key="old"):
    return [Put(index, key) for index in range(first, last + 1)]


@case()
def taken_index(log):
    log.save(None, puts(1, 5))
    log.save(None, puts(3, 4, "new"))


@case()
def committed_entry(log):
    log.save(Vote(1, 5), puts(1, 5))
    log.save(Vote(1, 3), puts(3, 3, "new"))


@case()
def commit_index_past_the_end(log):
    log.save(Vote(1, 5), puts(1, 5))
    log.save(None, puts(2, 2, "new"))


@case("plain")
def covered_entry(log):
    log.save(None, puts(1, 5))
    log.save_snap(Total(4, 40))
    log.save(None, puts(3, 6, "new"))


@case("plain")
def end_below_the_snapshot(log):
    log.save(None, puts(1, 5))
    log.save_snap(Total(4, 40))
    log.save(None, puts(2, 2, "new"))


@case()
def skip(log):
    log.save(None, puts(1, 3))
    log.save_snap(Total(10, 100))


@case()
def entries_after_a_skip(log):
    skip.write(log)
    log.save(None, puts(11, 12))


@case()
def restart(log):
    log.save(Vote(1, 1), puts(1, 5))
    log.save_snap(Total(3, 30), Vote(1, 3))


@case()
def restart_over_committed_entries(log):
    log.save(Vote(1, 1), puts(1, 5))
    log.save_snap(Total(3, 30), Vote(1, 5))


@case()
def data_without_a_marker(log):
    log.save(None, puts(1, 5))
    log.save_snap(wal.SnapshotData(3, b"thirty"))


@case("plain")
def purged(log):
    for index in 2, 4, 6:
        log.save(None, puts(index - 1, index))
        log.save_snap(Total(index, 10 * index))
    log.save(None, puts(7, 7))
    log.release(Total(6, 60))
    wal.purge(log.path, Total(6, 60), registry=log.registry)
    wal.WALReader(log.path, registry=log.registry).read_all()  # this is the call that is refused


@case(entry=Forgetful)
def lossy_marshal(log):
    log.save(None, [Forgetful(1, "lost"), Forgetful(2)])


@case()
def empty_state_over_a_term(log):
    log.save(Vote(2, 0), puts(1, 3))
    log.save_state(Vote())


@case()
def empty_state_over_a_commit_index(log):
    log.save(Vote(0, 3), puts(1, 3))
    log.save(Vote(), puts(4, 5))


@case("plain")
def state_that_voids_the_snapshot(log):
    log.save(Vote(1, 5), puts(1, 5))
    log.save_snap(Total(4, 40))
    log.save_state(Vote(1, 2))


@case(STORAGES)
def snapshot_that_undoes_a_vote(log):
    log.save(Vote(1, 5), puts(1, 5))
    with log.write_snapshot(4, state=Vote(1, 5), marker=Total(4, 40)) as file:
        file.write(b"forty")
        log.save_state(Vote(2, 5))


@case("plain", state=Offset)
def snapshot_without_committed(log):
    log.save(Offset(1), puts(1, 5))
    log.save_snap(Total(4, 40))


@case()
def batcher_with_other_decimals(log):
    with decimal.localcontext(prec=4), wal.Batcher(log, on_saved=lambda entry: None) as batcher:
        batcher.save(Put(wal.NEXT, "batched"))


@case("plain")
def orphaned_snapshot(log):
    log.close()
    shutil.rmtree(log.path)
    log.path.mkdir()
    wal.Snapshotter(log.path).save(wal.SnapshotData(9, b"orphan"))
    with wal.read_wal(log.path, registry=log.registry, create=True)[0] as new:
        new.save(None, puts(1, 3))


@case(STORAGES, snapshot=Salted)
def second_marker(log):
    log.save(None, puts(1, 3))
    log.save_snap(Salted(3, 30))
    log.save_snap(Salted(3, 31))


@case("plain")
def marker_older_than_a_skip(log):
    log.save(None, puts(1, 3))
    log.save_snap(Total(3, 30))
    log.save_snap(Total(10, 100))
    log.save_snap(Total(5, 50))


@case("plain")
def restart_before_a_newer_snapshot(log):
    log.save_snap(Total(10, 100))
    log.save_snap(Total(5, 50), Vote(1, 5))


@case(entry=wal.Entry)
def array_of_pointers(log):
    log.save(None, [wal.Entry(1, memoryview((ctypes.c_char_p * 2)(None, None)))])


@case(entry=Loose)
def extra_attribute(log):
    entry = Loose(wal.NEXT)
    entry.extra = "lost"
    log.save(None, [entry])


def location(name, host):
    path = Path(f"{name}-{host}")
    return path.absolute().as_uri() if host == "store" else path


def write(name, host):
    place, registry = location(name, host), CASES[name].registry
    with wal.WAL.create(place, registry=registry) if host == "plain" else open_storage(place, registry)[0] as log:
        CASES[name].write(log)


def open_storage(place, registry):
    storage, found = wal.open_storage(place, registry=registry)
    return storage, [found.snapshot, found.marker, found.state, found.entries]


def open_at_snapshot(place, registry):
    markers = wal.valid_snapshots(place, registry=registry)
    log, _, state, entries = wal.read_wal(place, markers[-1] if markers else None, registry=registry)
    return log, [markers, state, entries]


def open_at_start(place, registry):
    log, _, state, entries = wal.read_wal(place, registry=registry)
    return log, [state, entries]


def read(name, host, open_log):
    log, found = open_log(location(name, host), CASES[name].registry)
    with log:
        return repr([log.first_index, log.last_index, *found])


def ways_to_open(name, host):
    if host != "plain":
        return [open_storage]
    return [open_at_snapshot] if name == "purged" else [open_at_snapshot, open_at_start]


if __name__ == "__main__":
    warnings.simplefilter("ignore", RuntimeWarning)
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    expected = {}
    for name, each in CASES.items():
        for host in each.hosts:
            write(name, host)
            expected[f"{name}-{host}"] = [read(name, host, open_log) for open_log in ways_to_open(name, host)]
    Path("expected.json").write_text(json.dumps(expected, indent=1))
