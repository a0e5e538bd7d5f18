"""Recovery decodes a block before it knows the indexes. It must end as if it had looked them up first."""

import random
import shutil
import warnings
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from typing import ClassVar

import pydantic
import pytest

import wal
from support import frames


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    key: str
    value: str
    index: int = wal.NEXT


@dataclass
class Checked(Put):
    def __post_init__(self):
        if not self.key:
            raise ValueError("the key is empty")


class Model(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
    key: str
    value: str
    index: int = wal.NEXT


@dataclass
class Own(wal.LogEntry):
    key: str
    value: str
    index: int = wal.NEXT

    decoded: ClassVar[list[int]] = []

    def marshal(self):
        return f"{self.index} {self.key} {self.value}".encode()

    @classmethod
    def unmarshal(cls, data):
        index, key, value = data.decode().split(" ", 2)
        cls.decoded.append(int(index))
        return cls(key, value, int(index))


def write_damaged(rng, path, classes, registry):
    """Write a log with replaced entries and snapshots, and damage its bytes. Return its last marker."""
    length, marker = rng.choice([5, 120, 3000, 90_000]), wal.SnapshotMarker(0)
    options = {"sync": False, "replace": True, "segment_bytes": rng.choice([5000, 10**6])}
    with wal.read_wal(path, registry=registry, create=True, **options).wal as log:
        for _ in range(rng.randint(1, 25)):
            first = rng.randint(marker.index + 1, log.last_index + 1) if rng.random() < 0.1 else log.last_index + 1
            indexes = range(first, first + rng.choice([1, 1, 2, 5] + [100] * (length < 200)))
            entries = [rng.choice(classes)(key="k", value="v" * rng.randint(1, length), index=i) for i in indexes]
            log.save(wal.CommitState(marker.index), entries)
            if rng.random() < 0.1:
                marker = wal.SnapshotMarker(rng.randint(marker.index + 1, log.last_index))
                log.save(wal.CommitState(marker.index), [])
                log.save_snap(marker)
    if rng.random() < 0.5:
        (path / "live").unlink()
    file = rng.choice(sorted(path.glob("*.wal")))
    data = file.read_bytes()
    at = rng.randrange(frames.frames(data)[-1].end)
    flipped = data[:at] + bytes([data[at] ^ 1 << rng.randrange(8)]) + data[at + 1 :]
    file.write_bytes(rng.choice([data, flipped, data[:at], data[:at] + bytes(len(data) - at)]))
    return marker


def write_forged(rng, path, classes, registry):
    """Write intact frames with wrong indexes, wrong fields, or bytes that are no record. Return the last marker."""
    saves, index, marker, oddness = [], 0, wal.SnapshotMarker(0), rng.choice([0.002, 0.02, 0.1])
    changes = (b'"key"', b'"other":1,"key"'), (b'"k"', b'""'), (b'"k"', b"1"), (b'"index"', b'"number"')
    for _ in range(rng.randint(1, 12)):
        saves.append([])
        for _ in range(rng.choice([1, 2, 40])):
            index = max(0, index + (rng.randint(-4, 3) if rng.random() < oddness else 1))
            data = rng.choice(classes)(key="k", value="v" * rng.randint(1, 200), index=index).marshal()
            if rng.random() < oddness:
                of_wal_1 = data.replace(*changes[0]).replace(b" }", b"}")
                data = rng.choice([b"", data[:-3], data + b"\n" + data, of_wal_1, data.replace(*rng.choice(changes))])
            saves[-1].append((frames.ENTRY, data))
        if rng.random() < 0.1:
            marker = wal.SnapshotMarker(max(1, index + rng.randint(-3, 2)))
            saves.append([(frames.SNAPSHOT, marker.marshal())])
            index = max(index, marker.index)
    path.mkdir()
    (path / f"{0:016x}-{0:016x}.wal").write_bytes(frames.segment([frames.FIRST_HEAD], saves) + bytes(64))
    return marker


def recover(original, path, marker, registry):
    """Recover a copy of a log. Return the result or the error, the warnings, and the segments afterwards."""
    with suppress(FileNotFoundError):
        shutil.rmtree(path)
    shutil.copytree(original, path)
    wal._codec.wording.messages._warned.clear()
    with warnings.catch_warnings(record=True, action="always") as caught:
        try:
            log, _, state, entries = wal.read_wal(path, marker, registry=registry, sync=False)
        except wal.WALError as error:
            result = type(error), str(error), getattr(error, "entries", None)
        else:
            with log:
                result = None, state, entries, log.last_index, [log.entry(each.index) for each in entries[::17]]
    return *result, [str(each.message) for each in caught], {each: each.read_bytes() for each in path.glob("*.wal")}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("write", [write_damaged, write_forged])
def test_a_faulty_log_is_recovered_as_without_the_shortcuts(write, tmp_path, monkeypatch):
    monkeypatch.setattr("wal._codec.wording.messages._warned", {})
    errors = Counter()
    for seed in range(60):
        rng, original = random.Random(seed), tmp_path / "original"
        classes = rng.choice([[Put], [Put, Checked], [Model], [Own]])
        registry = wal.RecordRegistry(entry=classes[0] | classes[-1])
        marker = rng.choice([None, write(rng, original, classes, registry)])
        result = recover(original, tmp_path / "copy", marker, registry)
        with monkeypatch.context() as plain:
            plain.setattr("wal._core.recovery.runs._decoded_run", lambda *_: None)
            plain.setattr("wal._codec.json.JSON._read_flat", lambda *_: [])
            plain.setattr("wal._codec.plan.Plan.read_alike", lambda *_: [])
            plain.setattr("wal._segments.format.decoder._FRAMES_PER_CHUNK", 0)
            assert recover(original, tmp_path / "copy", marker, registry) == result, seed
        errors[result[0]] += 1
        shutil.rmtree(original)
    assert min(errors[None], errors[wal.CorruptionError]) >= 5


def test_large_entries_are_decoded_once(path):
    registry = wal.RecordRegistry(entry=Own)
    with wal.WAL.create(path, registry=registry, sync=False) as log:
        for _ in range(30):
            log.save(None, [Own("key", "v" * 100_000)])
    Own.decoded.clear()
    wal.read_wal(path, registry=registry).wal.close()
    assert Own.decoded == [*range(1, 31)]


def test_entries_that_a_snapshot_covers_are_not_all_decoded(path):
    registry = wal.RecordRegistry(entry=Own)
    with wal.WAL.create(path, registry=registry, sync=False) as log:
        log.save(wal.CommitState(wal.NEXT), [Own("key", "value")] * 100)
        log.save_snap(marker := wal.SnapshotMarker(90))
    Own.decoded.clear()
    wal.read_wal(path, marker, registry=registry).wal.close()
    assert {*Own.decoded} == {1, *range(91, 101)}


def test_replacements_that_the_snapshot_covers_are_not_decoded(path):
    registry = wal.RecordRegistry(entry=Own)
    with wal.read_wal(path, registry=registry, create=True, replace=True).wal as log:
        log.save(None, [Own("k", "old")] * 100)
        log.save(wal.CommitState(90), [Own("k", "new", index) for index in range(11, 96)])
        log.save_snap(marker := wal.SnapshotMarker(90))
    Own.decoded.clear()
    log, _, _, entries = wal.read_wal(path, marker, registry=registry)
    log.close()
    assert entries == [Own("k", "new", index) for index in range(91, 96)]
    assert not {*range(12, 91)} & {*Own.decoded}
