"""Helpers for a coroutine that is written once, and runs on ``wal`` or on ``wal.aio``."""

import inspect
from contextlib import asynccontextmanager


async def done(result):
    """Complete a call of either API."""
    return await result if inspect.isawaitable(result) else result


@asynccontextmanager
async def entered(manager):
    """``async with`` for both APIs."""
    if hasattr(manager, "__aenter__"):
        async with manager as value:
            yield value
    else:
        with manager as value:
            yield value
