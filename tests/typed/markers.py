"""The class of ``recovered.marker``. Each ``type: ignore`` is an expected error. This file is only type-checked."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any, assert_type, cast

import wal

from .records import Delete, Put, Vote


@dataclass
class Mark(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    term: int = 0


REGISTRY = wal.RecordRegistry(entry=Put, state=Vote, snapshot=Mark)


def inferred(path: Path) -> None:
    assert_type(REGISTRY.copy(), wal.RecordRegistry[Put, Vote, Mark])
    assert_type(wal.open_storage(path, registry=REGISTRY)[1].marker, Mark | Any)
    assert_type(wal.open_storage(wal.stores.MemoryStore(), registry=REGISTRY)[1].marker, Mark | Any)
    assert_type(wal.open_storage("log", registry=REGISTRY, lazy=True)[1].marker, Mark | Any)
    assert_type(wal.open_reader("s3://bucket/log", registry=REGISTRY).read_all().marker, Mark | Any)
    _, recovered = wal.open_storage("log", registry=wal.RecordRegistry(entry=Put | Delete, snapshot=Mark))
    print(recovered.marker.trem)  # type: ignore[union-attr]
    term: str = recovered.marker.term  # type: ignore[assignment]
    print(term, (recovered.marker or Mark()).trem)  # type: ignore[union-attr]


async def asynchronous() -> None:
    _, recovered = await wal.aio.open_storage("log", registry=REGISTRY)
    print(recovered.marker.trem)  # type: ignore[union-attr]
    _, lazy = await wal.aio.open_storage("log", registry=REGISTRY, lazy=True)
    print(lazy.marker.trem)  # type: ignore[union-attr]


def ways_to_test_for_a_snapshot() -> list[int]:
    _, recovered = wal.open_storage("log", registry=REGISTRY)
    return [
        recovered.marker.term if recovered.snapshot else 0,
        recovered.marker.term if recovered.marker else 0,
        0 if recovered.marker is None else recovered.marker.term,
        recovered.marker.term if isinstance(recovered.marker, Mark) else 0,
        cast(Mark, recovered.marker).term,
    ]


def annotations_without_the_marker_class() -> list[int]:
    registry: wal.RecordRegistry[Put, Vote] = REGISTRY
    recovered: wal.Recovered[Put, Vote] = wal.open_storage("log", registry=REGISTRY)[1]
    listed: wal.Recovered[Put, Vote, list[Put]] = recovered
    return [wal.open_storage("log", registry=registry)[1].marker.term, listed.marker.term]


def classes_that_are_registered_later() -> list[int]:
    registry = wal.RecordRegistry(entry=Put)
    registry.snapshot = Mark
    return [wal.open_storage("log", registry=registry)[1].marker.term, wal.open_storage("log")[1].marker.term]
