"""
Deliver logged orders to two systems: ``python deliver.py database`` and ``python deliver.py warehouse URL``.

On an error the program exits. When it is restarted, it resumes at the same order. An order can therefore arrive twice,
so each system recognizes it by the key that the producer has stored in it. The index will not do as a key, because a
log that is restored from a backup gives the indexes of its lost orders to new ones.

``produce.py`` keeps every order, so either system can start late. If you give it ``Keep(consumed=True)``, create both
consumers with ``wal.consumer("orders", name).close()`` before you start either. Otherwise the later one misses orders.
"""

import sqlite3
import sys
from contextlib import closing
from dataclasses import asdict, dataclass

import httpx

import wal


@dataclass
class Order:
    key: str
    item: str
    quantity: int


def save(order: Order) -> None:
    with closing(sqlite3.connect("shop.db")) as database, database:
        database.execute("CREATE TABLE IF NOT EXISTS orders (key TEXT PRIMARY KEY, item, quantity)")
        database.execute("INSERT OR IGNORE INTO orders VALUES (?, ?, ?)", (order.key, order.item, order.quantity))


def send(order: Order) -> None:
    httpx.put(f"{sys.argv[2]}/orders/{order.key}", json=asdict(order)).raise_for_status()


if __name__ == "__main__":
    if sys.argv[1:] in ([], ["warehouse"]):
        sys.exit("usage: python deliver.py database, or python deliver.py warehouse URL")
    if not wal.exists("orders"):
        sys.exit('There is no log "orders" yet. First run: python produce.py')
    deliver = send if sys.argv[1] == "warehouse" else save
    with wal.consumer("orders", sys.argv[1], codec=wal.JSON(Order)) as orders:
        while True:
            for index, order in orders.poll(max_values=1, timeout_s=None):
                try:
                    deliver(order)
                except httpx.HTTPError as error:
                    sys.exit(f"Order {order.key} failed: {error}\nCheck the service at that URL, and run this again.")
                orders.commit(index)
                print("delivered order", order.key, flush=True)
