"""
A shop that web workers and scripts all read and change. This program owns its machine, and runs their transactions:

    python shop_owner.py
    uvicorn web_shop:app --workers 4
    python -c "from shop_owner import client, restock; print(client.call(restock, 'lamp', 10))"

Have a supervisor restart the owner whenever it ends. To deploy, restart the workers first, and then the owner.
"""

import math
import os
from dataclasses import dataclass, field
from uuid import uuid4

from machine_socket import Answered, Answers, Client, Refused, remember, serve

import wal


@dataclass
class Changed:
    item: str
    quantity: int
    order: str | None = None  # the id of a sale


@dataclass
class Shop:
    counts: dict[str, int] = field(default_factory=dict[str, int])
    answers: Answers = field(default_factory=Answers)


def apply(shop: Shop, event: Changed | Answered) -> None:
    if isinstance(event, Answered):
        remember(shop.answers, event)
    else:
        shop.counts[event.item] = shop.counts.get(event.item, 0) + event.quantity


Transaction = wal.Transaction[Shop, Changed | Answered]


def restock(tx: Transaction, item: str, quantity: int) -> int:
    """Return the new count."""
    if not 0 < quantity <= 1_000_000:
        raise Refused("the quantity must be from 1 to 1,000,000")
    tx.update(Changed(item, quantity))
    return tx.state.counts[item]


def sell(tx: Transaction, item: str) -> str:
    """Return the id of the order. Its index will not do, because a restored log uses its lost indexes again."""
    if tx.state.counts.get(item, 0) < 1:
        raise Refused("sold out")
    order = uuid4().hex
    tx.update(Changed(item, -1, order))
    return order


LOG = os.getenv("SHOP", "shop")
SOCKET = f"{LOG}.socket"
CODEC = wal.JSON(Changed, Answered)
VERSION = 1

client = Client(SOCKET)


def open_reader() -> wal.StateReader[Shop]:
    return wal.StateReader(LOG, apply, Shop(), codec=CODEC, version=VERSION)


def main() -> None:
    # A second owner waits here until the first one has ended.
    with wal.StateMachine(LOG, apply, Shop(), codec=CODEC, version=VERSION, lock_timeout_s=math.inf) as machine:
        serve(machine, SOCKET, [restock, sell])
        machine.snapshot()  # for a quick start


if __name__ == "__main__":
    main()
