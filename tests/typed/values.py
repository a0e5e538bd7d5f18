"""What type checkers know of the values in a log, and what they reject. Nobody runs this file."""

from __future__ import annotations

import json
import pickle
from dataclasses import dataclass
from pathlib import Path
from typing import Any, assert_type

import msgspec

import wal


@dataclass
class Deposit:
    account: str
    amount: int


class Withdrawal(msgspec.Struct):
    account: str
    amount: int


@dataclass
class Closed:
    account: str


def serializers(path: Path) -> None:
    assert_type(wal.open(path, codec=json), wal.Log[Any])
    assert_type(wal.Queue(path, codec=pickle), wal.Queue[Any])


def codecs() -> None:
    assert_type(wal.JSON(Deposit), wal.JSON[Deposit])
    assert_type(wal.JSON(Deposit, Withdrawal), wal.JSON[Deposit | Withdrawal])
    assert_type(wal.JSON(Deposit, Withdrawal, Closed), wal.JSON[Deposit | Withdrawal | Closed])
    assert_type(
        wal.JSON(Deposit, Withdrawal, Closed, int, str, float, bytes, bool),
        wal.JSON[Deposit | Withdrawal | Closed | int | str | float | bytes | bool],
    )
    codec: wal.Codec[Deposit] = wal.JSON(Deposit)
    assert_type(codec.decode(b""), Deposit)


def logs(path: Path) -> None:
    assert_type(wal.open(path), wal.Log[bytes])
    assert_type(wal.open(path, codec=wal.JSON(Deposit)), wal.Log[Deposit])
    log = wal.open(path, codec=wal.JSON(Deposit, Withdrawal))
    assert_type(log, wal.Log[Deposit | Withdrawal])
    assert_type(log[1], Deposit | Withdrawal)
    log.append(Deposit("alice", 5))
    log.extend([Deposit("alice", 5), Withdrawal("alice", 5)])
    log.append("no")  # type: ignore[arg-type]
    log.append(Closed("alice"))  # type: ignore[arg-type]
    log.extend([Closed("alice")])  # type: ignore[list-item]
    assert_type(wal.open(path, "r", codec=wal.JSON(Deposit)), wal.LogReader[Deposit])


@dataclass
class Bank:
    total: int = 0


def deposit(bank: Bank, event: Deposit) -> None:
    bank.total += event.amount


def deposit_in(balances: dict[str, int], event: Deposit) -> None:
    balances[event.account] = balances.get(event.account, 0) + event.amount


def count(total: int, event: bytes) -> int:
    return total + len(event)


def state_machines(path: Path) -> None:
    bank = wal.StateMachine(path, deposit, Bank(), codec=wal.JSON(Deposit))
    assert_type(bank, wal.StateMachine[Bank, Deposit])
    assert_type(bank.state.total, int)
    assert_type(bank.update(Deposit("alice", 5)), int)
    assert_type(wal.StateMachine(path, count, 0), wal.StateMachine[int, bytes])
    balances: wal.StateMachine[dict[str, int], Deposit]  # nobody can infer it from {}
    balances = wal.StateMachine(path, deposit_in, {}, codec=wal.JSON(Deposit))
    assert_type(balances.state["alice"], int)

    bank.update(Closed("alice"))  # type: ignore[arg-type]
    wal.StateMachine(path, deposit, Bank())  # type: ignore[arg-type]
    wal.StateMachine(path, deposit, 0, codec=wal.JSON(Deposit))  # type: ignore[arg-type]
    wal.StateMachine(path, deposit, Bank(), codec=wal.JSON(Closed))  # type: ignore[arg-type]


async def asynchronous(path: Path) -> None:
    async with wal.aio.open(path, codec=wal.JSON(Deposit, Withdrawal)) as log:
        assert_type(log, wal.aio.Log[Deposit | Withdrawal])
        assert_type(await log.append(Deposit("alice", 5)), int)
        assert_type(await log.extend([Deposit("alice", 5)]), range)
        assert_type(await log[1], Deposit | Withdrawal)
        await log.append("no")  # type: ignore[arg-type]
        log.append(Deposit("alice", 5))  # type: ignore[unused-coroutine]
        async for index, value in log:
            assert_type(index, int)
            assert_type(value, Deposit | Withdrawal)
        async for _, value in log.follow():
            assert_type(value, Deposit | Withdrawal)
    assert_type(await wal.aio.open(path), wal.aio.Log[bytes])
    assert_type(await wal.aio.open(path, "r", codec=wal.JSON(Deposit)), wal.aio.LogReader[Deposit])

    async with wal.aio.consumer(path, "name", codec=wal.JSON(Deposit)) as events:
        assert_type(await events.poll(), list[tuple[int, Deposit]])
    async with wal.aio.Queue(path) as queue:
        assert_type(queue, wal.aio.Queue[bytes])
    async with wal.aio.Queue(path, wal.JSON(Deposit)) as deposits, deposits.take() as deposit:
        assert_type(deposit, Deposit)
        await deposits.put(deposit, b"no")  # type: ignore[arg-type]


async def existing_logs(path: Path) -> None:
    assert_type(wal.open(path, create=False), wal.Log[bytes])
    assert_type(wal.Queue(path, wal.JSON(Deposit), create=False), wal.Queue[Deposit])
    assert_type(await wal.aio.open(path, codec=wal.JSON(Deposit), create=False), wal.aio.Log[Deposit])
    assert_type(await wal.aio.Queue(path, create=False), wal.aio.Queue[bytes])
