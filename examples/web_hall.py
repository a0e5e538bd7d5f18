"""
A service that sells the seats of a hall. Serve it with one worker, which owns the directory:

    gunicorn web_hall:app --worker-class asgi
    uvicorn web_hall:app
"""

import os
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

from fastapi import FastAPI, HTTPException
from pydantic import BaseModel

import wal


class Book(wal.JSONRecord, wal.LogEntry, BaseModel):
    index: int
    seat: str
    guest: str


class Cancel(wal.JSONRecord, wal.LogEntry, BaseModel):
    index: int
    seat: str


class Hall(BaseModel):
    guests: dict[str, str] = {}  # by seat


def apply(hall: Hall, entry: Book | Cancel) -> None:
    if isinstance(entry, Book):
        if entry.seat in hall.guests:
            raise HTTPException(409, "the seat is taken")
        hall.guests[entry.seat] = entry.guest
    elif hall.guests.pop(entry.seat, None) is None:
        raise HTTPException(404, "the seat is free")


REGISTRY = wal.RecordRegistry(entry=Book | Cancel)
# In a graceful reload, the new worker waits while the old one finishes its requests.
hall = wal.aio.StateMachine(os.getenv("HALL", "hall"), apply, Hall(), registry=REGISTRY, version=1, lock_timeout_s=30)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncGenerator[None]:
    async with hall:
        yield
        await hall.snapshot()  # for a quick start


app = FastAPI(lifespan=lifespan)


@app.put("/seats/{seat}")
async def book(seat: str, guest: str) -> dict[str, int]:
    return {"booking": await hall.update(Book(index=wal.NEXT, seat=seat, guest=guest))}  # durable on return


@app.delete("/seats/{seat}", status_code=204)
async def cancel(seat: str) -> None:
    await hall.update(Cancel(index=wal.NEXT, seat=seat))


@app.get("/seats")
async def seats() -> dict[str, str]:
    guests = dict(hall.state.guests)
    await hall.sync()  # show no booking that a crash could still undo
    return guests
