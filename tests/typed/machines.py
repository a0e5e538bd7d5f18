"""Type checkers infer the state and the entries of a machine on record classes."""

from dataclasses import dataclass
from pathlib import Path
from typing import assert_type

import wal


@dataclass
class Book(wal.JSONRecord, wal.LogEntry):
    index: int
    seat: str


@dataclass
class Cancel(wal.JSONRecord, wal.LogEntry):
    index: int


@dataclass
class Hall:
    taken: int = 0


def apply(hall: Hall, entry: Book | Cancel) -> None:
    hall.taken += 1 if isinstance(entry, Book) else -1


REGISTRY = wal.RecordRegistry(entry=Book | Cancel)


def blocking(path: Path) -> None:
    with wal.StateMachine(path, apply, Hall(), registry=REGISTRY, version=2, lock_timeout_s=5) as hall:
        assert_type(hall.state, Hall)
        assert_type(hall.update(Cancel(wal.NEXT)), int)
        hall.update("A7")  # type: ignore[arg-type]


async def in_asyncio(path: Path) -> None:
    async with wal.aio.StateMachine(path, apply, Hall(), registry=REGISTRY) as hall:
        assert_type(hall.state, Hall)
        assert_type(await hall.update(Book(wal.NEXT, "A8")), int)
        await hall.update("A7")  # type: ignore[arg-type]
    assert_type(
        await wal.aio.StateMachine(path, apply, Hall(), registry=REGISTRY), wal.aio.StateMachine[Hall, Book | Cancel]
    )
