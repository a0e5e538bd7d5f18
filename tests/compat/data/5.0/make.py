"""
Write the kind of data that 5.0 has introduced: the list of classes in a default snapshot.

Each machine exists as ``local-*`` and as ``remote-*``. It has a snapshot after its first event.

- ``shop``: a dataclass that nests a class with a stored name.
- ``till``: a model with an unset field, and a union without tags, of which only the list tells the member.
- ``notes``: a dict whose own key has the name of the list.

    python make.py DIRECTORY
"""

import os
import sys
from dataclasses import dataclass, field
from pathlib import Path

import pydantic

import wal


@wal.stored_as("Paid")
@dataclass
class Paid:
    dollars: int


@dataclass
class Shop:
    outbox: list[Paid] = field(default_factory=list)


@wal.stored_as("Dollars")
class Dollars(pydantic.BaseModel):
    amount: int
    note: str = ""


class Voucher(pydantic.BaseModel):
    code: str


class Till(pydantic.BaseModel):
    payments: list[Dollars | Voucher]


def sell(shop, amount):
    shop.outbox.append(Paid(amount))


def take(till, amount):
    till.payments.append(Dollars(amount=amount))


def note(notes, amount):
    notes["__droppable__"].append(f"class {amount}")


MACHINES = {
    "shop": (sell, Shop()),
    "till": (take, Till(payments=[])),
    "notes": (note, {"__droppable__": []}),
}


def place(name, kind):
    return Path(f"remote-{name}").absolute().as_uri() if kind == "remote" else f"local-{name}"


if __name__ == "__main__":
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    for kind in "local", "remote":
        for name, (apply, initial) in MACHINES.items():
            with wal.StateMachine(place(name, kind), apply, initial, codec=wal.JSON(int)) as machine:
                machine.update(5)
                machine.snapshot()
                machine.update(7)
