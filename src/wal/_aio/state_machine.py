# SPDX-License-Identifier: Apache-2.0
"""
``StateMachine`` for asyncio.

Transactions run in the event loop, which takes the place of the blocking machine's lock. One thread, the writer,
completes the saves. It also replays the log for a rollback or a check, while further transactions wait for their turn.
Another thread stores snapshots, so that nothing waits for those.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future as Job
from contextlib import suppress
from copy import deepcopy
from functools import partial
from pathlib import Path
from typing import Any, Concatenate, Generic, NamedTuple, Self, Unpack

from .._codec.codec import Codec, Serializer
from .._engine.calls import Calls
from .._errors import WALFailedError
from .._log.state_machine import machine as blocking
from .._log.state_machine.core import Answer, Core, check_function
from .._log.state_machine.machine import E, MachineOptions, P, S, T
from .._log.state_machine.transaction import Transaction
from .._storage.location import Location
from .._wal.records import RecordRegistry
from .awaitable import Openable
from .batcher import Batcher, wait_for
from .turns import Turns
from .worker import Worker, WorkerThread, result_of


class _Opened(NamedTuple):
    core: Core[Any]
    calls: Calls
    answers: Batcher[Answer]
    turns: Turns
    writer: Worker
    helper: Worker


class StateMachine(Openable, Generic[S, E]):
    """
    An in-memory object that persists across crashes and restarts, for asyncio::

        async with wal.aio.StateMachine("hall", apply, Hall(), registry=REGISTRY) as hall:
            booking = await hall.transact(book, "A8")

    You can also open it with ``await``, and close it yourself. The arguments are those of ``wal.StateMachine``.

    Transactions and updates run in the event loop, in the order of the calls, so the state does not change between two
    awaits. Replay runs in a thread, on a state of its own.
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
        self._reloading: Job[None] | None = None  # the last reload
        self._storing: asyncio.Future[None] | None = None

    async def _ensure_open(self) -> Self:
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
            answers = Batcher(writer, partial(_complete, machine._core))
            self._opened = _Opened(machine._core, machine._calls, answers, Turns(), writer, helper)
            self._reloading = None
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

        It may include updates that are still being synced. To reveal only what is durable, read it in ``transact``.
        During a rollback, this blocks until the state has been reloaded.

        Raises:
            WALFailedError, FencedError: The log has stopped, so the state may have events that the log has not.
        """
        core = self._get().core
        if core.events.commits.failure is not None:
            core.events.commits.check_open()
        if self._reloading is not None and not isinstance(threading.current_thread(), WorkerThread):
            self._check_reloaded()  # not for an observer, for which the reload may be waiting
        state: S = core.state
        return state

    def _check_reloaded(self) -> None:
        """Wait for the last reload, and raise if it has failed."""
        if self._reloading is not None and (error := self._reloading.exception()) is not None:
            raise WALFailedError(self.path, "the state could not be reloaded from the log. Open it again") from error

    def _check_usable(self) -> None:
        """Raise if the state differs from the log for good."""
        commits = self._get().core.events.commits
        if commits.failure is not None:
            commits.check_open()
        self._check_reloaded()

    # ------------------------------------------------------------------------------------------ transactions

    def transact(
        self, function: Callable[Concatenate[Transaction[S, E], P], T], /, *args: P.args, **kwargs: P.kwargs
    ) -> Coroutine[Any, Any, T]:
        """
        Call ``function(tx, *args, **kwargs)`` as a transaction. Awaiting the result returns that of the function.

        It is an ordinary function, and runs in the event loop. Transactions run in call order, whenever they are
        awaited. Cancelling a task ends its wait, not its transaction. See ``wal.StateMachine.transact`` for the rules
        and the errors. Misuse raises at the call, and all other errors are raised by ``await``.
        """
        check_function(function)
        core = self._get().core
        core.check_outside_transaction()
        return _result(self._enter(core.transact, function, args, kwargs))

    def update(self, event: E) -> Coroutine[Any, Any, int]:
        """
        Apply and log one event. Awaiting the result returns its index once it is durable.

        Events are applied in call order, whenever they are awaited. Cancelling a task ends its wait, not its update.
        See ``wal.StateMachine.update`` for the errors, which are raised by ``await``.
        """
        opened = self._get()
        opened.core.check_outside_transaction()
        if opened.turns.is_paused:
            with suppress(Exception):  # the caller may change the event before its turn. Validating it comes then
                event = deepcopy(event)
        return _result(self._enter(self._update, event))

    def _update(self, event: E) -> Answer:
        core = self._get().core
        return core.update(core.events.encode(event))

    def _enter(self, step: Callable[..., Answer], *arguments: Any) -> asyncio.Future[Answer]:
        """Run a step in its turn. The future is resolved when its answer is durable."""
        opened = self._get()
        try:
            if opened.turns.is_paused:
                opened.writer.check()
            return opened.turns.enter(partial(self._start, step, arguments))
        except Exception as error:
            return opened.answers.refuse(error)

    def _start(self, step: Callable[..., Answer], arguments: tuple[Any, ...]) -> asyncio.Future[Answer]:
        opened = self._get()
        opened.answers.check()
        return opened.answers.add(opened.calls.call(self._run, step, arguments))

    def _run(self, step: Callable[..., Answer], arguments: tuple[Any, ...]) -> Answer:
        """Run a step, and start what it has made necessary. The writer does that before it completes the answer."""
        core = self._get().core
        self._check_usable()
        try:
            return step(*arguments)
        except Exception as error:
            return Answer(None, error, None)
        finally:
            if core.needs_reloading:
                self._reloading = self._pause(core.reload)
            elif core.needs_checking:
                self._pause(core.check_refusal)
            elif core.snapshots.is_due and (self._storing is None or self._storing.done()):
                self._snapshot_automatically()

    def _pause(self, work: Callable[[], None]) -> Job[None]:
        """Hand the core to the writer. Calls that come meanwhile follow, in their order."""
        opened = self._get()
        opened.answers.flush()  # the earlier answers need not wait
        job = opened.writer.submit(work)
        opened.turns.pause(job)
        return job

    async def _wait_for_turn(self) -> None:
        """Wait until all earlier calls have started, and the rollbacks that they have caused are done."""
        opened = self._get()
        if opened.turns.is_paused:
            opened.writer.check()
            await opened.turns.enter(_nothing)

    async def sync(self) -> None:
        """Wait until all updates so far are durable. See ``wal.StateMachine.update`` for the errors."""
        opened = self._get()
        await self._wait_for_turn()
        opened.answers.check()
        pending = opened.core.pending
        if pending is not None and (not pending.done or opened.core.events.commits.failure is not None):
            await opened.answers.add(Answer(None, None, pending))

    async def verify(self) -> None:
        """Raise unless a restart would give this state, which a thread computes. See ``wal.StateMachine.verify``."""
        opened = self._get()
        opened.writer.check()
        await opened.turns.enter(self._start_verifying)

    def _start_verifying(self) -> asyncio.Future[None]:
        core = self._get().core
        core.check_outside_transaction()
        self._check_usable()
        return result_of(self._pause(core.verify))

    # --------------------------------------------------------------------------------------------- snapshots

    async def snapshot(self) -> None:
        """Save a snapshot now, unless there has been no event since the last one. See ``wal.StateMachine.snapshot``."""
        opened = self._get()
        opened.writer.check()
        await asyncio.shield(opened.turns.enter(self._start_snapshot))
        if not opened.writer.is_closed:
            await self._wait_for_turn()  # the snapshot may have found that the state needs reloading

    def _snapshot_automatically(self) -> None:
        snapshots = self._get().core.snapshots

        def report(storing: asyncio.Future[None]) -> None:
            if (error := storing.exception()) is not None:
                snapshots.report_failure(error)

        try:
            self._start_snapshot().add_done_callback(report)
        except Exception as error:
            snapshots.report_failure(error)

    def _start_snapshot(self) -> asyncio.Future[None]:
        opened = self._get()
        opened.core.check_outside_transaction()
        opened.writer.check()
        self._check_usable()
        capture = opened.core.capture()
        reload = partial(asyncio.get_running_loop().call_soon_threadsafe, opened.turns.enter, self._start_reloading)
        self._storing = opened.helper.start(lambda: opened.core.snapshots.store(capture, reload) if capture else None)
        return self._storing

    def _start_reloading(self) -> asyncio.Future[None]:
        opened = self._get()
        if not opened.writer.is_closed:
            self._reloading = self._pause(opened.core.reload)
        return _nothing()

    # ----------------------------------------------------------------------------------------------- closing

    async def close(self) -> None:
        """Complete pending updates and snapshots, and close the log, even if cancelled. Idempotent."""
        opened = self._opened
        if opened is None:
            return
        if opened.turns.is_paused and opened.writer.is_alive and opened.turns.loop is asyncio.get_running_loop():
            try:
                await opened.turns.enter(self._start_closing)
            except asyncio.CancelledError:
                opened.turns.finish()  # the event loop may be about to end
                raise
        self._start_closing()
        await opened.writer.close()

    def _start_closing(self) -> asyncio.Future[None]:
        opened = self._get()
        opened.answers.flush()
        opened.writer.start_closing()
        return _nothing()


def _complete(core: Core[Any], answers: list[Answer]) -> list[Answer | Exception]:
    """Wait until answers are durable. Return the error of each, or else the answer."""
    saves = [answer.pending for answer in answers if answer.pending is not None]
    failures = iter(wait_for(saves) if saves else ())
    unconfirmed = None
    if any(answer.needs_confirming for answer in answers):
        try:
            core.events.confirm_owner()
        except Exception as error:
            unconfirmed = error
    outcomes: list[Answer | Exception] = []
    for answer in answers:
        failure = None if answer.pending is None else next(failures)
        if failure is None and answer.needs_confirming:
            failure = unconfirmed
        if failure is None:
            failure = answer.error
        outcomes.append(answer if failure is None else failure)
    return outcomes


async def _result(answer: asyncio.Future[Answer]) -> Any:
    return (await answer).result


def _nothing() -> asyncio.Future[None]:
    done = asyncio.get_running_loop().create_future()
    done.set_result(None)
    return done
