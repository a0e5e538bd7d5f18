"""Running tests in an event loop."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from support.logs import HANG, HeldDisk


def run(main: Callable[[], Coroutine[Any, Any, Any]]) -> None:
    """Run a coroutine function. Nothing may complain about a forgotten task or exception, and no thread may remain."""

    async def checked() -> None:
        complaints: list[dict[str, Any]] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: complaints.append(context))
        await asyncio.wait_for(main(), HANG)
        assert complaints == []

    asyncio.run(checked())
    left = threads()
    assert not left, left


def threads() -> list[threading.Thread]:
    """Return the threads of open logs."""
    return [thread for thread in threading.enumerate() if thread.name.startswith("wal")]


async def in_sync(fs: HeldDisk) -> None:
    """Return when the disk is in the middle of a sync."""
    assert await asyncio.to_thread(fs.begun.wait, HANG)
