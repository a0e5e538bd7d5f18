"""
The web workers of ``shop_owner.py``. They send orders to the owner, and read from their own copies of the state.

A customer who gets no answer can repeat the order with the same ``Idempotency-Key`` header. For ten minutes, that gives
the same result.
"""

import threading
from functools import cache
from typing import Annotated

from fastapi import FastAPI, Header, HTTPException
from machine_socket import Refused
from shop_owner import client, open_reader, sell

import wal

app = FastAPI()

# The reader is opened on first use, since a worker may start before the first owner has created the log.
shared_reader = cache(open_reader)
opening = threading.Lock()  # or each of the first requests would load a copy of the state


@app.post("/items/{item}/orders")
async def order(item: str, idempotency_key: Annotated[str | None, Header(max_length=100)] = None) -> dict[str, str]:
    try:
        # For compatibility with an owner, or a stored answer, that identifies the order by a number.
        return {"order": str(await client.call_async(sell, item, key=idempotency_key or None))}
    except Refused as refusal:
        raise HTTPException(409, str(refusal)) from None
    except TimeoutError:
        raise HTTPException(503, "the outcome is unknown: repeat the request with the same idempotency key") from None


@app.get("/items/{item}")
def count(item: str) -> dict[str, int]:
    """The count includes every order that any worker has confirmed. It needs no running owner."""
    try:
        with opening:
            reader = shared_reader()
    except wal.WALNotFoundError:
        raise HTTPException(503, "the shop has not opened yet") from None
    return {"count": reader.peek(lambda shop: shop.counts.get(item, 0))}
