"""Append a few values to the logs that ``deliver.py`` and ``ship.py`` consume, before or while they run."""

from deliver import Order

import wal

with wal.open("orders", codec=wal.JSON(Order)) as orders, wal.open("events") as events:
    orders.extend([Order("lamp", 1), Order("chair", 4)])
    events.extend([b"signed up", b"logged in"])
    print(f"The logs have {len(orders)} orders and {len(events)} events.")
