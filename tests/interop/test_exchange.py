"""Logs that this library and etcd's package write in turns are the same to both, byte for byte."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterable
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

import wal
from interop.gowal import TORN, Contents, GoError, GoWAL
from support.damage import truncate
from support.frames import frames
from support.sample_logs import markers_anywhere
from wal.etcd import Entry, HardState, Snapshot

pytestmark = pytest.mark.proof

REGISTRY = wal.etcd.registry()
Save = tuple[HardState | None, list[Entry]] | Snapshot
START = Snapshot()


class Node:
    """A Raft node that makes up what it saves, and remembers it. With an even seed, it only appends."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.options = {"replace": True} if seed % 2 else {}
        self.state = HardState()
        self.entries: list[Entry] = []
        self.written: list[Entry] = []
        self.snapshots = [START]

    def next_save(self) -> Save:
        """Save something: a snapshot, or entries that may replace some that are not committed."""
        rng, newest, commit = self.rng, self.snapshots[-1].index, self.state.commit
        if commit > newest and rng.random() < 0.2:
            self.snapshots.append(Snapshot(index=commit, term=self.entries[commit - 1].term))
            return self.snapshots[-1]
        term = max(1, self.state.term) + (rng.random() < 0.1)
        if rng.random() < 0.2 and self.options:
            del self.entries[rng.randint(commit, len(self.entries)) :]
        new = [
            Entry(
                term=term,
                index=index,
                type=rng.choice((0, 0, 1, 2)),
                data=rng.randbytes(rng.choice((1, 24, 300, 2000))),
            )
            for index in range(len(self.entries) + 1, len(self.entries) + rng.randint(2, 5))
        ]
        self.entries += new
        self.written += new
        if rng.random() < 0.3:
            return None, new
        self.state = HardState(term=term, vote=rng.choice((0, 1, 2**64 - 1)), commit=rng.randint(commit, new[-1].index))
        return self.state, new

    def contents(self, snapshot: Snapshot) -> Contents:
        """Return what reading from a snapshot must give."""
        return Contents(b"node", self.state, self.entries[snapshot.index :])

    def contents_for_etcd(self, snapshot: Snapshot) -> list[Contents]:
        """
        Return what etcd may read instead.

        It skips entries up to the snapshot, and does not notice that they replace later ones.
        """
        entries: list[Entry] = []
        for entry in self.written:
            if entry.index > snapshot.index:
                entries[entry.index - snapshot.index - 1 :] = [entry]
        return [self.contents(snapshot), Contents(b"node", self.state, entries)]


def save(log: wal.WAL[Entry] | GoWAL, saves: Iterable[Save]) -> None:
    """Save something to a log of either side."""
    for one in saves:
        if isinstance(one, Snapshot):
            log.save_snap(one)
        else:
            log.save(*one)


def open_log(path: Path, snapshot: Snapshot = START, **options: bool) -> tuple[wal.WAL[Entry], Contents]:
    """Open a log with this library, or create it."""
    if not wal.exists(path):
        log = wal.WAL.create(path, b"node", registry=REGISTRY, segment_bytes=8192, **options)
        return log, Contents(b"node", HardState(), [])
    log, metadata, state, entries = wal.read_wal(path, snapshot, registry=REGISTRY, segment_bytes=8192, **options)
    assert isinstance(state, HardState)
    return log, Contents(metadata, state, entries)


def read(path: Path, snapshot: Snapshot = START) -> Contents:
    """Read a log with this library."""
    found = wal.WALReader(path, snapshot, registry=REGISTRY).read_all()
    assert found.tail is None
    assert isinstance(found.state, HardState)
    return Contents(found.metadata, found.state, found.entries)


def test_both_sides_read_the_same(
    go: GoWAL, memory: Path, effort: Callable[..., int], count: Callable[..., None]
) -> None:
    """Whoever creates, opens, and continues a log, in whatever order: both find what was saved."""
    logs = effort(quick=25, full=2000, deep=50_000)
    for seed in range(logs):
        path, node = memory / f"log-{seed}", Node(seed)
        rng = node.rng
        for _ in range(rng.randint(2, 5)):
            before, before_for_etcd = node.contents(node.snapshots[-1]), node.contents_for_etcd(node.snapshots[-1])
            saves = [node.next_save() for _ in range(rng.randint(1, 12))]
            writer = rng.choice(("etcd", "wal", "wal without marks"))
            start = [s for s in node.snapshots if s not in saves][-1]
            if writer == "etcd":
                if wal.exists(path):
                    assert go.open(path, start, segment_bytes=8192) in before_for_etcd, f"log {seed}"
                else:
                    go.create(path, b"node", segment_bytes=8192)
                save(go, saves)
                go.close()
            else:
                log, found = open_log(path, start, save_marks=writer == "wal", **node.options)
                assert found == before, f"log {seed}"
                assert not log.repaired, f"log {seed}"
                with log:
                    save(log, saves)
            for snapshot in {START, node.snapshots[-1]}:
                assert read(path, snapshot) == node.contents(snapshot), f"log {seed}"
                assert go.read(path, snapshot) in node.contents_for_etcd(snapshot), f"log {seed}"
            if node.state != HardState():  # without a state, etcd takes no entry for committed
                assert wal.valid_snapshots(path, registry=REGISTRY) == go.valid_snapshots(path) == node.snapshots
        shutil.rmtree(path)
    count(logs_exchanged_with_etcd=logs)


def test_both_sides_recover_a_torn_write(
    go: GoWAL, memory: Path, effort: Callable[..., int], count: Callable[..., None]
) -> None:
    """A log that ends in the middle of a save: this library finds whole saves, and etcd a part of it."""
    tears = effort(quick=40, full=2000, deep=50_000)
    for seed in range(tears):
        path, node = memory / f"log-{seed}", Node(seed)
        rng = node.rng
        log, _ = open_log(path, **node.options)
        with log:
            save(log, [node.next_save() for _ in range(rng.randint(1, 9))])
            before = node.contents(START)
            last, live = node.next_save(), (path / "live").read_bytes()
            save(log, [last])
            segment = sorted(path.glob("*.wal"))[-1]
            image = segment.read_bytes()
        segment.write_bytes(image)  # as if the writer had been killed
        (path / "live").write_bytes(live)
        saved = frames(segment)
        first = [frame.offset for frame in saved if frame.synced_before][-1]
        truncate(segment, rng.randrange(first + 1, saved[-1].end - 7))
        copy = shutil.copytree(path, memory / "copy")

        log, found = open_log(path)
        log.close()
        assert found == before, f"log {seed}"
        assert go.read(path) == before, f"log {seed}"

        try:
            theirs = go.open(copy, segment_bytes=8192)
        except GoError as error:
            assert str(error) == TORN, f"log {seed}"
            assert go.repair(copy)
            theirs = go.open(copy, segment_bytes=8192)
        go.save(replace(theirs.state, term=99), [])
        go.close()
        assert read(copy) == theirs._replace(state=replace(theirs.state, term=99)), f"log {seed}"
        shutil.rmtree(path)
        shutil.rmtree(copy)
    count(torn_logs_exchanged_with_etcd=tears)


def test_both_sides_write_the_same_bytes(go: GoWAL, memory: Path, effort: Callable[..., int]) -> None:
    """Without save marks, all frames are the same. With them, four bits in each differ, and where segments end."""
    for seed in range(effort(quick=10, full=500, deep=5000)):
        node = Node(seed)
        saves = [node.next_save() for _ in range(20)]
        paths = [memory / f"{seed}-{name}" for name in ("etcd", "plain", "marked")]
        go.create(paths[0], b"node", segment_bytes=1 << 20)
        save(go, saves)
        go.close()
        for path in paths[1:]:
            log = wal.WAL.create(path, b"node", registry=REGISTRY, save_marks=path is paths[1], **node.options)
            with log, markers_anywhere() if path is paths[1] else nullcontext():
                save(log, saves)
        written = []
        for path in paths:
            (segment,) = path.glob("*.wal")
            data = segment.read_bytes()
            written.append([data[frame.offset : frame.end] for frame in frames(segment)][1:])  # etcd writes "CRC 0" out
        etcd, marked, plain = written
        assert plain == etcd
        assert [frame[:7] + bytes([frame[7] & 0x87]) + frame[8:] for frame in marked] == etcd


@pytest.mark.parametrize("index", [4, 9], ids=["among the entries", "past the last entry"])
def test_a_node_continues_after_etcd_saved_a_marker_without_its_state(go: GoWAL, memory: Path, index: int) -> None:
    """etcd saves the marker of a leader's snapshot first. After a crash there, another leader may replace entries."""
    path, old = memory / "log", [Entry(term=1, index=index) for index in range(1, 6)]
    go.create(path, b"node", segment_bytes=8192)
    save(go, [(HardState(term=1, commit=2), old), Snapshot(index=index, term=2)])
    go.close()
    assert wal.valid_snapshots(path, registry=REGISTRY) == [START]

    state, new = HardState(term=3, commit=3), [Entry(term=3, index=3)]
    log, found = open_log(path, replace=True)
    with log:
        assert found.entries == old
        log.save(state, new)
    assert read(path) == go.read(path) == Contents(b"node", state, old[:2] + new)


def test_the_greatest_numbers_are_exchanged(go: GoWAL, memory: Path) -> None:
    """Terms, votes, and indexes up to 2**64 - 1."""
    path, term, index = memory / "log", 2**64 - 1, 2**64 - 20
    log, _ = open_log(path)
    with log:
        log.save(HardState(term=term, vote=term, commit=index), [])
        log.save_snap(Snapshot(index=index, term=term))
        log.save(None, [Entry(term=term, index=index + n, type=2, data=bytes(3000)) for n in range(1, 6)])

    found = go.read(path, Snapshot(index=index, term=term))
    assert [entry.index for entry in found.entries] == list(range(index + 1, index + 6))
    assert found == read(path, Snapshot(index=index, term=term))


def test_etcd_reads_the_longest_record(go: GoWAL, memory: Path) -> None:
    """The default limit is below that of etcd, which writes records that it cannot read."""
    path = memory / "log"
    log, _ = open_log(path)
    with log:
        entry = Entry(term=1, index=1, data=bytes(10_000_000))
        with pytest.raises(wal.EntryTooLargeError):
            log.save(None, [entry])
        entry.data = bytes(10_000_000 - (len(entry.marshal()) - len(entry.data)))
        log.save(None, [entry])

    assert go.read(path).entries == [entry]
