"""Append a few values to the logs that ``deliver.py`` and ``ship.py`` consume, before or while they run."""

from uuid import uuid4

from deliver import Order

import wal

with wal.open("orders", codec=wal.JSON(Order)) as orders, wal.open("events") as events:
    orders.extend([Order(str(uuid4()), "lamp", 1), Order(str(uuid4()), "chair", 4)])
    events.extend([f"{uuid4()} signed up".encode(), f"{uuid4()} logged in".encode()])
    print(f"The logs have {len(orders)} orders and {len(events)} events.")
