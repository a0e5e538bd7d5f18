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


def book(tx: wal.Transaction[Hall, Book | Cancel], seat: str, *, twice: bool = False) -> list[int]:
    assert_type(tx.state, Hall)
    tx.update("A7")  # type: ignore[arg-type]
    return [tx.update(Book(wal.NEXT, seat)) for _ in range(1 + twice)]


def of_another_machine(tx: wal.Transaction[int, bytes]) -> None:
    tx.update(b"")


def from_1(old: dict[str, list[str]]) -> Hall:
    return Hall(len(old["seats"]))


def blocking(path: Path) -> None:
    with wal.StateMachine(
        path, apply, Hall(), registry=REGISTRY, version=2, upgrades={1: from_1}, lock_timeout_s=5
    ) as hall:
        assert_type(hall.state, Hall)
        assert_type(hall.update(Cancel(wal.NEXT)), int)
        assert_type(hall.transact(book, "A7", twice=True), list[int])
        assert_type(hall.transact(lambda tx: tx.state.taken), int)
        assert_type(next(hall.events(1, 2)), tuple[int, Book | Cancel])
        hall.transact(book, 7)  # type: ignore[arg-type]
        hall.transact(book)  # type: ignore[call-arg]
        hall.transact(of_another_machine)  # type: ignore[arg-type]
        hall.update("A7")  # type: ignore[arg-type]


def pickled(path: Path) -> None:
    def is_full(hall: Hall, seats: int) -> bool:
        return hall.taken >= seats

    hall = wal.StateMachine(path, apply, Hall(), registry=REGISTRY, state_codec=wal.Pickle(), audit_snapshots=False)
    assert_type(hall.state, Hall)
    assert_type(hall.peek(lambda state: state.taken), int)
    assert_type(hall.peek(is_full, seats=80), bool)
    hall.peek(is_full, "80")  # type: ignore[arg-type]
    assert_type(wal.aio.StateMachine(path, apply, Hall(), registry=REGISTRY, state_codec=wal.Pickle()).state, Hall)


def on_values(path: Path) -> None:
    def add(total: int, amount: int) -> int:
        return total + amount

    with wal.StateMachine(path, add, 0, codec=wal.JSON(int), background_snapshots=True) as total:
        assert_type(next(total.events()), tuple[int, int])


async def in_asyncio(path: Path) -> None:
    async with wal.aio.StateMachine(path, apply, Hall(), registry=REGISTRY) as hall:
        assert_type(hall.state, Hall)
        assert_type(await hall.update(Book(wal.NEXT, "A8")), int)
        assert_type(await hall.transact(book, "A7", twice=True), list[int])
        await hall.transact(book, "A7", thrice=True)  # type: ignore[call-arg]
        await hall.verify(rebuild=True)
        async for pair in hall.events():
            assert_type(pair, tuple[int, Book | Cancel])
        await hall.update("A7")  # type: ignore[arg-type]
    assert_type(
        await wal.aio.StateMachine(path, apply, Hall(), registry=REGISTRY), wal.aio.StateMachine[Hall, Book | Cancel]
    )


async def replacing(path: Path) -> None:
    def restock(stock: dict[str, int], item: str) -> wal.NewState[dict[str, int]] | None:
        if not item:
            return wal.NewState({})
        stock[item] = 1
        return None

    def extend(items: list[str], item: str) -> wal.NewState[list[str]]:
        return wal.NewState([*items, item])

    def reset(hall: Hall, entry: Book | Cancel) -> Hall | wal.NewState[Hall]:
        return Hall(hall.taken + 1) if isinstance(entry, Book) else wal.NewState(Hall())

    def of_another_class(hall: Hall, entry: Book | Cancel) -> wal.NewState[Hall]:
        return wal.NewState("full")  # type: ignore[arg-type]

    stock: dict[str, int] = {}
    names = wal.JSON(str)
    assert_type(wal.NewState(Hall()).state, Hall)
    assert_type(wal.StateMachine(path, restock, stock, codec=names).state, dict[str, int])
    assert_type(wal.StateMachine(path, extend, ["lamp"], codec=names).state, list[str])
    assert_type(wal.StateMachine(path, reset, Hall(), registry=REGISTRY).state, Hall)
    assert_type(wal.StateReader(path, restock, stock, codec=names, version=0), wal.StateReader[dict[str, int]])
    assert_type(wal.StateReader(path, reset, Hall(), registry=REGISTRY, version=0), wal.StateReader[Hall])
    assert_type((await wal.aio.StateMachine(path, restock, stock, codec=names)).state, dict[str, int])
    assert_type((await wal.aio.StateMachine(path, reset, Hall(), registry=REGISTRY)).state, Hall)
    shop: wal.StateMachine[dict[str, int], str] = wal.StateMachine(path, restock, {}, codec=names)
    assert_type(shop.state["lamp"], int)
    wal.StateMachine(path, of_another_class, Hall(), registry=REGISTRY)


def reading(path: Path) -> None:
    def is_full(hall: Hall, seats: int) -> bool:
        return hall.taken >= seats

    def add(total: int, amount: int) -> int:
        return total + amount

    with wal.StateReader(path, apply, Hall(), registry=REGISTRY, version=2, upgrades={1: from_1}) as hall:
        assert_type(hall, wal.StateReader[Hall])
        assert_type(hall.peek(lambda state: state.taken), int)
        assert_type(hall.peek(is_full, seats=80), bool)
        assert_type(hall.applied_index, int)
        hall.peek(is_full, "80")  # type: ignore[arg-type]
    assert_type(wal.StateReader(path, add, 0, codec=wal.JSON(int), version=0).peek(str), str)
    assert_type(
        wal.StateReader(path, apply, Hall(), registry=REGISTRY, state_codec=wal.Pickle(), version=0),
        wal.StateReader[Hall],
    )
    wal.StateReader(path, apply, Hall(), registry=REGISTRY)  # type: ignore[call-overload]
    wal.StateReader(path, add, 0, registry=REGISTRY, version=0)  # type: ignore
    wal.StateReader(path, add, 0, version=0)  # type: ignore
