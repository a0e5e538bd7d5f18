"""
A state machine, a consumer, a queue and a log that run unchanged on any backend:

    python anywhere.py data
    python anywhere.py s3://bucket/shop
    python anywhere.py etcd://10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379/shop
    python anywhere.py 'postgresql://db.example.org/app?log=shop'

It sells and ships 100 lamps. Kill it at any point and rerun it: no lamp is sold twice, and every order is shipped at
least once.
"""

import sys
from dataclasses import dataclass
from uuid import uuid4

import wal


@dataclass
class Order:
    key: str
    item: str


@dataclass
class Parcel:
    order: str  # its key
    item: str


def apply(stock: dict[str, int], order: Order) -> None:
    stock[order.item] -= 1


def sell(tx: wal.Transaction[dict[str, int], Order], item: str) -> str:
    if not tx.state[item]:
        raise LookupError(f"no {item} is left")
    order = Order(str(uuid4()), item)
    tx.update(order)
    return order.key


def run(location: str) -> None:
    with (
        wal.StateMachine(f"{location}/stock", apply, {"lamp": 100}, codec=wal.JSON(Order)) as stock,
        wal.consumer(f"{location}/stock", "packing", codec=wal.JSON(Order)) as orders,
        wal.Queue(f"{location}/parcels", codec=wal.JSON(Parcel)) as parcels,
        wal.open(f"{location}/shipped", codec=wal.JSON(Parcel)) as shipped,
    ):
        while stock.state["lamp"]:
            print("sold order", stock.transact(sell, "lamp"), flush=True)
        while orders.lag:
            batch = orders.poll(max_values=10, timeout_s=None)
            parcels.put(*(Parcel(order.key, order.item) for _, order in batch))
            orders.commit(batch[-1][0])
        for _ in range(len(parcels)):
            with parcels.take() as parcel:
                shipped.append(parcel)
                print("shipped order", parcel.order, flush=True)
        print(len({parcel.order for _, parcel in shipped}), "orders were shipped")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit("usage: python anywhere.py DIRECTORY_OR_URL")
    run(sys.argv[1])
