"""
A service that sells the seats of a hall. Serve it with one worker, which owns the directory:

    gunicorn web_hall:app --worker-class asgi
    uvicorn web_hall:app

A client that gets no answer can repeat its booking with the same ``Idempotency-Key`` header, and gets the same result.
It can repeat a cancellation too, if it passes the id of the booking: ``DELETE /seats/A1?booking=ID``.
"""

import os
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from typing import Annotated
from uuid import uuid4

from fastapi import FastAPI, Header, HTTPException
from pydantic import BaseModel

import wal


# For compatibility, a booking that was saved without an id keeps the index that its client was given.
@wal.stored_as("Book.2", upgrades={"Book": lambda old: {"booking": str(old["index"]), **old}})
class Book(wal.JSONRecord, wal.LogEntry, BaseModel):
    index: int
    booking: str  # the id for the client. The index will not do, because a restored log uses its lost indexes again
    seat: str
    guest: str
    key: str | None = None


class Cancel(wal.JSONRecord, wal.LogEntry, BaseModel):
    index: int
    seat: str


class Hall(BaseModel):
    guests: dict[str, str] = {}  # by seat
    bookings: dict[str, str] = {}  # the id of each seat's latest booking
    requests: dict[str, Book] = {}  # by idempotency key
    history: dict[str, list[int]] = {}  # the indexes of each seat's entries


def apply(hall: Hall, entry: Book | Cancel) -> None:
    """Carry out a decision. The transactions below have checked it, so this never raises."""
    hall.history.setdefault(entry.seat, []).append(entry.index)
    if isinstance(entry, Book):
        hall.guests[entry.seat] = entry.guest
        hall.bookings[entry.seat] = entry.booking
        if entry.key is not None:
            hall.requests[entry.key] = entry
    else:
        hall.guests.pop(entry.seat, None)


Transaction = wal.Transaction[Hall, Book | Cancel]


def book_seat(tx: Transaction, seat: str, guest: str, key: str | None) -> str:
    """Return the id of the booking."""
    if key is not None and key in tx.state.requests:
        earlier = tx.state.requests[key]
        if (earlier.seat, earlier.guest) != (seat, guest):
            raise HTTPException(422, "the idempotency key belongs to another booking")
        return earlier.booking
    if seat in tx.state.guests:
        raise HTTPException(409, "the seat is taken")
    booking = uuid4().hex
    tx.update(Book(index=wal.NEXT, booking=booking, seat=seat, guest=guest, key=key))
    return booking


def cancel_seat(tx: Transaction, seat: str, booking: str | None) -> None:
    if seat not in tx.state.guests:
        raise HTTPException(404, "the seat is free")
    if booking is not None and booking != tx.state.bookings[seat]:
        raise HTTPException(409, "the seat has another booking")
    tx.update(Cancel(index=wal.NEXT, seat=seat))


REGISTRY = wal.RecordRegistry(entry=Book | Cancel)
# In a graceful reload, the new worker waits while the old one finishes its requests.
hall = wal.aio.StateMachine(os.getenv("HALL", "hall"), apply, Hall(), registry=REGISTRY, version=3, lock_timeout_s=30)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncGenerator[None]:
    async with hall:
        yield
        await hall.snapshot()  # for a quick start


app = FastAPI(lifespan=lifespan)


# Every answer below is durable, also a refusal: it never rests on a booking that a crash could still undo.


@app.put("/seats/{seat}")
async def book(seat: str, guest: str, idempotency_key: Annotated[str | None, Header()] = None) -> dict[str, str]:
    return {"booking": await hall.transact(book_seat, seat, guest, idempotency_key)}


@app.delete("/seats/{seat}", status_code=204)
async def cancel(seat: str, booking: str | None = None) -> None:
    await hall.transact(cancel_seat, seat, booking)


@app.get("/seats")
async def seats() -> dict[str, str]:
    return await hall.transact(lambda tx: dict(tx.state.guests))


@app.get("/seats/{seat}/history")
async def history(seat: str) -> list[dict[str, int | str | None]]:
    """Return each booking of a seat, and each cancellation, which has no guest."""
    indexes = await hall.transact(lambda tx: list(tx.state.history.get(seat, [])))
    entries = [entry for index in indexes async for _, entry in hall.events(index, index + 1)]
    return [{"index": entry.index, "guest": entry.guest if isinstance(entry, Book) else None} for entry in entries]
