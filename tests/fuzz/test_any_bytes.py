"""
Arbitrary bytes as a log, as records, and as snapshots.

The answer is what the bytes say, or an error for bad data. It is never a wrong result, another exception, or exhausted
memory.

Hypothesis builds segments from records, most of which are right, so that it gets far beyond the first checksum. The
inputs in ``corpus`` are old findings and logs of each kind: files with a line ``== name ==`` before each.
"""

from __future__ import annotations

import logging
import re
import struct
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
from google_crc32c import extend
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import wal
from support import frames
from wal import CommitState, Entry, SnapshotMarker
from wal._segments.format.entries import encode_batch
from wal._segments.format.truncation import encode_truncation
from wal.testing import SimulatedDisk

pytestmark = pytest.mark.proof

LOG = SimulatedDisk.top / "log"
Files = dict[str, bytes]

# ------------------------------------------------------------------------------------------- what logs are made of

indexes = st.integers(0, 9) | st.sampled_from([2**64 - 3, 2**64 - 2, 2**64 - 1])
numbers = st.integers(0, 3) | st.just(2**32 - 1)
values = st.lists(st.binary(max_size=3) | st.builds(Entry, indexes).map(Entry.marshal), min_size=1, max_size=3)
batches = st.builds(encode_batch, indexes, values, st.booleans()) | st.builds(
    struct.Struct("<QQII4s").pack, indexes, numbers, numbers, numbers, st.binary(max_size=4)
)
markers = st.builds(SnapshotMarker, indexes).map(SnapshotMarker.marshal)
records = (
    st.tuples(st.just(frames.ENTRY), st.builds(Entry, indexes, st.binary(max_size=20)).map(Entry.marshal))
    | st.tuples(st.just(frames.STATE), st.builds(CommitState, indexes).map(CommitState.marshal))
    | st.tuples(st.just(frames.SNAPSHOT), markers)
    | st.tuples(st.just(frames.BATCH), batches)
    | st.tuples(st.just(frames.TRUNCATE), st.builds(encode_truncation, st.tuples(indexes, indexes), markers))
    | st.tuples(st.integers(0, 8), st.binary(max_size=20))
)
groups = st.lists(st.lists(st.lists(records, min_size=1, max_size=3), max_size=3), max_size=4)
"""Saves that were synced together: ``frames.segment`` has the same form."""

METADATA = frames.METADATA, b"node"
heads = st.sampled_from(
    [((frames.CRC, b""), METADATA, (frames.SNAPSHOT, b"")), ((frames.CRC, b""), METADATA), (), (METADATA,)]
)
damage = st.lists(st.tuples(st.integers(0, 2000), st.binary(min_size=1, max_size=9)), max_size=2)


@st.composite
def logs(draw: st.DrawFn) -> Files:
    """Return the files of a log with one to three segments."""
    files: Files = {}
    crc, first_index = 0, 0
    for sequence in range(draw(st.integers(1, 3))):
        head = draw(heads if draw(st.integers(0, 9)) == 0 else st.just(frames.FIRST_HEAD if not sequence else HEAD))
        data = frames.segment(
            [head] if head else [], *draw(groups), crc=crc, has_save_marks=draw(st.integers(0, 3)) > 0
        )
        if data:
            crc = last_crc(data)
        for offset, other in draw(damage):
            if offset < len(data):
                data = data[:offset] + other + data[offset + len(other) :]
        name = f"{sequence:016x}-{first_index:016x}.wal"
        files[name] = data + bytes(draw(st.sampled_from([0, 8, 4096, 3])))
        first_index = draw(indexes)
    return files


HEAD = (frames.CRC, b""), (frames.METADATA, b"")


def last_crc(data: bytes) -> int:
    """Return the CRC at the end of an intact segment."""
    return frames.frames(data)[-1].crc


def unpack(data: bytes) -> Files:
    """Return the files in an input of the corpus."""
    before, *parts = re.split(rb"\n?== ([^/\0\n]+) ==\n", data)
    files = dict(zip(map(bytes.decode, parts[::2]), parts[1::2], strict=True))
    return {"0" * 16 + "-" + "0" * 16 + ".wal": before, **files} if before else files


# ------------------------------------------------------------------------------------------------ what must hold


@contextmanager
def unchanged(disk: SimulatedDisk) -> Iterator[None]:
    """Nothing in the block may change a file, or leave one open."""
    before = disk.files()
    yield
    assert disk.files() == before
    assert not disk._open


def outcome(call: Callable[[], Any]) -> Any:
    """Return what a call returns, or the kind and the place of its ``WALError``."""
    try:
        return call()
    except wal.WALError as error:
        return type(error), getattr(error, "path", None), getattr(error, "offset", None)


def check_log(files: Files) -> None:
    """Read, open, continue, and repair a log, in every way there is."""
    content = {"log": None, **{f"log/{name}": data for name, data in files.items()}}
    disk = SimulatedDisk(content)
    tracemalloc.reset_peak()
    before, _ = tracemalloc.get_traced_memory()
    with unchanged(disk):
        found = outcome(lambda: wal.WALReader(LOG, fs=disk).read_all()[:3])
        outcome(lambda: list(wal.WALReader(LOG, fs=disk)))
        valid = outcome(lambda: wal.valid_snapshots(LOG, fs=disk))
        outcome(lambda: list(wal.salvage(LOG, fs=disk)))
        outcome(lambda: wal.inspect(LOG, fs=disk))
    _, peak = tracemalloc.get_traced_memory()
    assert peak - before < 5_000_000 + 50 * sum(map(len, files.values()))

    check_writer(content, None, found)
    if found[0] is wal.SnapshotNotFoundError and isinstance(valid, list) and valid:  # as after a purge
        check_writer(content, valid[-1], outcome(lambda: wal.WALReader(LOG, valid[-1], fs=disk).read_all()[:3]))

    for force in (False, True):
        disk = SimulatedDisk(content)
        try:
            report = wal.repair(LOG, force=force, fs=disk)
        except wal.WALError:
            assert disk.files() == content
        else:
            if wal.exists(LOG, fs=disk):
                assert wal.repair(LOG, fs=disk).backup is None, "one repair is enough"
            else:  # the only segment had no head
                assert (force, report.offset, bool(report.backup)) == (True, 0, True)
            assert bool(report.backup) == (disk.files() != content)
        assert not disk._open


def check_writer(content: dict[str, bytes | None], start: SnapshotMarker | None, found: Any) -> None:
    """Open a log at a snapshot, where a writer must find what a reader has ``found``, and continue it."""
    disk = SimulatedDisk(content)
    try:
        log, *opened = wal.read_wal(LOG, start, segment_bytes=4096, fs=disk)
    except wal.WALError as error:
        assert found == outcome(lambda: wal.read_wal(LOG, start, fs=disk)), f"a reader: {found}, a writer: {error!r}"
        assert disk.files().items() >= {name: data for name, data in content.items() if "tmp" not in name}.items()
    else:
        with log, suppress(wal.WALFailedError):  # segments can run out of numbers
            assert tuple(opened) == found
            if entries := opened[2]:
                assert log.entries(entries[0].index, entries[-1].index + 1) == entries
            for index in range(log.last_index + 1, min(log.last_index + 4, 2**64 - 1)):
                log.save(None, [Entry(index, bytes(3000))])
                if entries and entries[-1].index + 1 < index:
                    entries.clear()  # a snapshot covers the gap, and the log now starts there
                entries.append(Entry(index, bytes(3000)))
        assert wal.WALReader(LOG, start, fs=disk).read_all() == (*opened, None)
    assert not disk._open


def check_snapshots(files: Files) -> None:
    """Load the newest intact snapshot, and save it again."""
    disk = SimulatedDisk({"log": None, **{f"log/{name}": data for name, data in files.items()}})
    snapshotter = wal.Snapshotter(LOG, fs=disk)
    with unchanged(disk):
        snapshot = outcome(snapshotter.load)
        intact = [index for index in snapshotter.indexes() if snapshotter.is_intact(index)]
    if not isinstance(snapshot, wal.SnapshotData):
        assert not intact
        assert snapshot is None or snapshot[0] is wal.CorruptionError
        return
    assert snapshot.index == intact[0]
    if snapshot.index == wal.NEXT:
        with unchanged(disk), pytest.raises(wal.IndexOrderError):
            snapshotter.save(snapshot)
    elif snapshot.index:
        snapshotter.save(snapshot)
        assert snapshotter.load() == snapshot


@pytest.fixture(autouse=True, scope="module")
def _traced_and_quiet() -> Iterator[None]:
    logger = logging.getLogger("wal")
    level = logger.level
    logger.setLevel(logging.CRITICAL)
    tracemalloc.start()
    yield
    tracemalloc.stop()
    logger.setLevel(level)


def test_old_findings_and_logs_of_each_kind(effort: Callable[..., int]) -> None:
    """The inputs of the corpus, whole and cut off."""
    for path in sorted(Path(__file__).with_name("corpus").iterdir()):
        files = unpack(path.read_bytes())
        check = check_snapshots if path.name.startswith("snapshots") else check_log
        try:
            check(files)
            for name in files:
                for end in range(0, min(len(files[name]), 500), effort(quick=72, full=8, deep=1)):
                    check({**files, name: files[name][:end]})
        except BaseException as error:
            error.add_note(path.name)
            raise


def test_any_log(effort: Callable[..., int]) -> None:
    """Whatever the segments hold."""
    examples = effort(quick=60, full=8000, deep=1_000_000)
    run = given(logs())(check_log)
    settings(max_examples=examples, deadline=None, suppress_health_check=list(HealthCheck), derandomize=True)(run)()


@given(st.binary(max_size=30), st.lists(st.binary(max_size=9), max_size=3), st.booleans())
def test_any_snapshot(payload: bytes, fields: list[bytes], right_crc: bool) -> None:
    """Whatever a snapshot file holds, also if its checksum is right."""
    tags = zip((b"\x12", b"\x1a", b"\x12"), fields, strict=False)
    payload = b"\x08\x01" + b"".join(tag + bytes([len(data)]) + data for tag, data in tags) if fields else payload
    crc = extend(0, payload) if right_crc else 7
    check_snapshots({f"{1:016x}.snap": b"\x08" + frames.varint(crc) + b"\x12" + frames.varint(len(payload)) + payload})


RECORDS: list[type[wal.Record]] = [
    wal.Entry,
    wal.CommitState,
    wal.SnapshotMarker,
    wal.etcd.Entry,
    wal.etcd.HardState,
    wal.etcd.Snapshot,
]


@given(st.sampled_from(RECORDS), st.binary(max_size=30))
def test_any_record(cls: type[wal.Record], data: bytes) -> None:
    """Bytes are refused with ``ValueError``, or mean a record that comes back from its own bytes."""
    try:
        record = cls.unmarshal(data)
    except ValueError:
        return
    assert cls.unmarshal(record.marshal()) == record
