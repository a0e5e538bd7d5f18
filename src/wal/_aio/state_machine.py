# SPDX-License-Identifier: Apache-2.0
"""
``StateMachine`` for asyncio.

The state changes only in the event loop, which takes the place of the blocking machine's lock. One thread completes the
saves. Another stores snapshots and reads the log, so that updates need not wait for it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Generator
from functools import partial
from pathlib import Path
from typing import Any, Generic, NamedTuple, Self, Unpack

from .._codec.codec import Codec, Serializer
from .._engine.calls import Calls
from .._engine.commit import PendingSave
from .._errors import WALFailedError
from .._log.state_machine import machine as blocking
from .._log.state_machine.core import Core
from .._log.state_machine.machine import E, MachineOptions, S
from .._storage.location import Location
from .._wal.records import RecordRegistry
from .awaitable import Closable
from .batcher import Batcher, wait_for
from .worker import Worker


class _Opened(NamedTuple):
    core: Core[Any]
    calls: Calls
    saves: Batcher[tuple[int, PendingSave]]
    writer: Worker
    helper: Worker


class StateMachine(Closable, Generic[S, E]):
    """
    An in-memory object that persists across crashes and restarts, for asyncio::

        async with wal.aio.StateMachine("hall", apply, Hall(), registry=REGISTRY) as hall:
            booking = await hall.update(Book(wal.NEXT, "A8"))

    You can also open it with ``await``, and close it yourself. The arguments are those of ``wal.StateMachine``.

    ``apply`` runs in the event loop for updates, so the state does not change between two awaits. Replay runs in a
    thread, on a state of its own.
    """

    def __init__(
        self,
        path: Location,
        apply: Callable[[S, E], S | None],
        initial: S,
        *,
        registry: RecordRegistry[Any, Any] | None = None,
        codec: Codec[E] | Serializer[E] | None = None,
        **options: Unpack[MachineOptions[S]],
    ) -> None:
        new: Callable[..., blocking.StateMachine[S, E]] = blocking.StateMachine
        self._new_machine = partial(new, path, apply, initial, registry=registry, codec=codec, **options)
        self._path = path
        self._opened: _Opened | None = None
        self._reloading: asyncio.Future[Any] | None = None
        self._storing: asyncio.Future[None] | None = None
        self._is_stale = False  # until a reload succeeds. Other threads see ``Core.is_unknown`` in every update

    def __await__(self) -> Generator[Any, Any, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        if self._opened is None or self._opened.writer.is_closed:
            writer, helper = Worker(self._path), Worker(self._path)

            def close(machine: blocking.StateMachine[Any, Any]) -> None:
                helper.finish()
                machine.close()

            try:
                machine = await writer.open(self._new_machine, close)
            except BaseException:
                helper.finish()
                raise
            self._opened = _Opened(machine._core, machine._calls, Batcher(writer, _complete), writer, helper)
            self._is_stale = False
        return self

    def _get(self) -> _Opened:
        if self._opened is None:
            raise RuntimeError(f"{self._path} is not open yet: use `async with wal.aio.StateMachine(...) as machine`")
        return self._opened

    @property
    def path(self) -> Path:
        """The directory, or the name in a store."""
        return self._get().core.events.path

    @property
    def state(self) -> S:
        """
        The state after the last update, without any I/O. This is the live object: do not mutate it.

        It may include updates that are still being synced. To reveal only what is durable, read it, and then await
        ``sync``.

        Raises:
            WALFailedError, FencedError: The log has stopped, so the state may have events that the log has not.
        """
        state: S = self._usable().state
        return state

    def _usable(self) -> Core[Any]:
        """Return the core, unless its state differs from the log for good."""
        core = self._get().core
        if core.events.commits.failure is not None:
            core.events.commits.check_open()
        if self._is_stale and self._reloading is None:
            raise WALFailedError(self.path, "the state could not be reloaded from the log. Open it again")
        return core

    def update(self, event: E) -> Coroutine[Any, Any, int]:
        """
        Apply and log an event. Awaiting the result returns its index once it is durable.

        Events are applied in call order, whenever they are awaited. Cancelling a task ends its wait, not its update.
        See ``wal.StateMachine.update`` for the errors, which are raised by ``await``.
        """
        _, calls, saves, _, _ = self._get()
        if self._reloading is None:
            update = saves.save(partial(calls.call, self._submit), event)
            return update if self._reloading is None else self._then_settle(update)
        outcome = self._reloading.get_loop().create_future()
        self._reloading.add_done_callback(partial(self._update_later, event, outcome))
        return _await(outcome)

    def _submit(self, event: E) -> tuple[int, PendingSave]:
        core = self._usable()
        try:
            submitted = core.submit(core.events.encode(event))
        finally:
            if core.is_unknown:
                self._reload()
        if core.is_snapshot_due and (self._storing is None or self._storing.done()):
            try:
                self._start_snapshot().add_done_callback(self._report)
            except Exception as error:
                core.report_no_snapshot(error)
        return submitted

    def _update_later(self, event: E, outcome: asyncio.Future[Any], _: object) -> None:
        update = asyncio.ensure_future(self.update(event))
        if not outcome.cancelled():
            outcome.set_result(update)

    def _reload(self) -> None:
        """Replace the state with one from the log. Updates that come meanwhile follow, in their order."""
        core, _, _, writer, helper = self._get()

        def restore(rebuilt: asyncio.Future[Any]) -> None:
            if rebuilt.exception() is None:
                core.restore(rebuilt.result())
                self._is_stale = False
            self._reloading = None

        if self._reloading is None and not writer.is_closed:
            self._is_stale = True
            self._reloading = helper.start(core.rebuild)
            self._reloading.add_done_callback(restore)

    async def _settle(self) -> None:
        while self._reloading is not None:
            await asyncio.wait([self._reloading])

    async def _then_settle(self, call: Awaitable[Any]) -> Any:
        try:
            return await call
        finally:
            await self._settle()

    async def sync(self) -> None:
        """Wait until all updates so far are durable. See ``wal.StateMachine.update`` for the errors."""
        core, _, saves, _, _ = self._get()
        await self._settle()
        saves.check()
        if core.pending is not None and (not core.pending.done or core.events.commits.failure is not None):
            await saves.add((0, core.pending))

    async def snapshot(self) -> None:
        """Save a snapshot now, unless there has been no event since the last one. See ``wal.StateMachine.snapshot``."""
        await self._settle()
        self._get().writer.check()
        await self._then_settle(asyncio.shield(self._start_snapshot()))

    def _start_snapshot(self) -> asyncio.Future[None]:
        core, helper = self._usable(), self._get().helper
        capture, reload = core.capture(), partial(asyncio.get_running_loop().call_soon_threadsafe, self._reload)
        self._storing = helper.start(lambda: core.store(capture, reload) if capture else None)
        return self._storing

    def _report(self, storing: asyncio.Future[None]) -> None:
        if (error := storing.exception()) is not None:
            self._get().core.report_no_snapshot(error)

    async def close(self) -> None:
        """Complete pending updates and snapshots, and close the log, even if cancelled. Idempotent."""
        if self._opened is not None:
            try:
                await self._settle()
            finally:
                self._opened.saves.flush()
                self._opened.writer.start_closing()
            await self._opened.writer.close()


def _complete(updates: list[tuple[int, PendingSave]]) -> list[int | Exception]:
    errors = wait_for([pending for _, pending in updates])
    return [index if error is None else error for (index, _), error in zip(updates, errors, strict=True)]


async def _await(started: asyncio.Future[asyncio.Future[int]]) -> int:
    return await (await started)
