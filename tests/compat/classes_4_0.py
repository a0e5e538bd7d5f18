"""The classes that ``test_release_4_0.py`` shares with its programs for 4.0."""

from dataclasses import dataclass

import pydantic

import wal


@wal.stored_as("Position", upgrades={"CommitState": lambda old: {"line": old["committed"]}})
@dataclass
class Position(wal.JSONRecord, wal.HardState):
    line: int = 0


@wal.stored_as("Paid")
class Paid(pydantic.BaseModel):
    dollars: int


class Forbidding(pydantic.BaseModel, extra="forbid"):
    outbox: list[Paid]


class Keeping(pydantic.BaseModel, extra="allow"):
    outbox: list[Paid]


def sell(shop, dollars):
    shop.outbox.append(Paid(dollars=dollars))


def open_shop(path, cls, **options):
    return wal.StateMachine(path, sell, cls(outbox=[]), codec=wal.JSON(int), **options)
