# SPDX-License-Identifier: Apache-2.0
"""
Running the ``Core`` of an open state machine in an event loop, which takes the place of the blocking machine's lock.

One thread, the writer, completes the saves. It also replays the log for a rollback or a check, while further calls wait
for their turn. Another thread stores snapshots, so that nothing waits for those. Both run ``apply`` in a copy of the
caller's context, which holds settings such as the rounding of decimals.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future as Job
from contextlib import suppress
from contextvars import copy_context
from copy import deepcopy
from functools import partial
from typing import Any

from .._calls import Calls
from .._errors import WALFailedError
from .._machine.core import Answer, Core
from .batcher import Batcher, wait_for
from .turns import Turns
from .worker import Worker, WorkerThread, result_of


class Driver:
    """Implements the methods of ``wal.aio.StateMachine`` for as long as it is open."""

    def __init__(self, core: Core[Any], calls: Calls, writer: Worker, snapshot_worker: Worker) -> None:
        self.core = core
        self.writer = writer
        self._calls = calls
        self._snapshot_worker = snapshot_worker
        self._answers = Batcher(writer, self._complete)
        self._turns = Turns()
        self._reloading: Job[None] | None = None  # the last reload
        self._storing: asyncio.Future[None] | None = None  # the last snapshot

    def state(self) -> Any:
        self.core.check_outside_transaction()
        self._turns.catch_up()  # a task may check the state and then update it, without an await in between
        if isinstance(threading.current_thread(), WorkerThread):  # an observer, for which a reload may be waiting
            self._check_usable(None)
        else:
            self._check_usable(self._reloading)
        return self.core.state

    def _check_usable(self, reloading: Job[None] | None) -> None:
        """Raise if the log has stopped. Wait for a reload, and raise if that has failed."""
        commits = self.core.events.commits
        if commits.failure is not None:
            commits.check_open()
        if reloading is not None and reloading.exception() is not None:
            reason = "the state could not be reloaded from the log. Open it again"
            raise WALFailedError(self.core.events.path, reason) from reloading.exception()

    # ------------------------------------------------------------------------------------------ transactions

    def update(self, event: Any) -> asyncio.Future[Answer]:
        if self._turns.is_paused:
            with suppress(Exception):  # the caller may change the event before its turn. Validating it comes then
                event = deepcopy(event)
        return self.enter(self._update, event)

    def _update(self, event: Any) -> Answer:
        return self.core.update(self.core.events.encode(event))

    def enter(self, step: Callable[..., Answer], *arguments: Any) -> asyncio.Future[Answer]:
        """Run a step of the core in its turn. The future is resolved when its answer is durable."""
        self.core.check_outside_transaction()
        try:
            if not self._turns.is_paused:
                return self._start(step, arguments)
            self.writer.check()
            return self._turns.enter(partial(self._start, step, arguments))
        except Exception as error:
            return self._answers.refuse(error)

    def _start(self, step: Callable[..., Answer], arguments: tuple[Any, ...]) -> asyncio.Future[Answer]:
        self._answers.check()
        self._check_usable(self._reloading)
        return self._answers.add(self._calls.call(self._run, step, arguments))

    def _run(self, step: Callable[..., Answer], arguments: tuple[Any, ...]) -> Answer:
        """Run a step, and start what it has made necessary. The writer does that before it completes the answer."""
        core = self.core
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
        self._answers.flush()  # the earlier answers need not wait
        job = self.writer.submit(copy_context().run, work)
        self._turns.pause(job)
        return job

    def _complete(self, answers: list[Answer]) -> list[Answer | Exception]:
        """In the writer: wait until answers are durable. Return the error of each, or else the answer."""
        saves = [answer.pending for answer in answers if answer.pending is not None]
        failures = iter(wait_for(saves) if saves else ())
        unconfirmed = None
        if any(answer.needs_confirming for answer in answers):
            try:
                self.core.events.confirm_owner()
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

    async def _wait_for_turn(self) -> None:
        """Wait until all earlier calls have started, and the rollbacks that they have caused are done."""
        if self._turns.is_paused:
            self.writer.check()
            await self._turns.enter(_nothing)

    async def sync(self) -> None:
        await self._wait_for_turn()
        self._answers.check()
        pending = self.core.pending
        if pending is not None and (not pending.done or self.core.events.commits.failure is not None):
            await self._answers.add(Answer(None, None, pending))

    async def verify(self) -> None:
        self.writer.check()
        await self._turns.enter(self._start_verifying)

    def _start_verifying(self) -> asyncio.Future[None]:
        self.core.check_outside_transaction()  # an eager task can start there
        self._check_usable(self._reloading)
        return result_of(self._pause(self.core.verify))

    # --------------------------------------------------------------------------------------------- snapshots

    async def snapshot(self) -> None:
        self.writer.check()
        await asyncio.shield(self._turns.enter(self._start_snapshot))
        if not self.writer.is_closed:
            await self._wait_for_turn()  # the snapshot may have found that the state needs reloading

    def _snapshot_automatically(self) -> None:
        def report(storing: asyncio.Future[None]) -> None:
            if (error := storing.exception()) is not None:
                self.core.snapshots.report_failure(error)

        try:
            self._start_snapshot().add_done_callback(report)
        except Exception as error:
            self.core.snapshots.report_failure(error)

    def _start_snapshot(self) -> asyncio.Future[None]:
        core = self.core
        core.check_outside_transaction()  # an eager task can start there
        self.writer.check()
        self._check_usable(self._reloading)
        capture = core.capture()
        reload = partial(self._turns.loop.call_soon_threadsafe, self._turns.enter, self._start_reloading)
        self._storing = self._snapshot_worker.start(
            copy_context().run, lambda: core.snapshots.store(capture, reload) if capture else None
        )
        return self._storing

    def _start_reloading(self) -> asyncio.Future[None]:
        if not self.writer.is_closed:
            self._reloading = self._pause(self.core.reload)
        return _nothing()

    # ----------------------------------------------------------------------------------------------- closing

    async def close(self) -> None:
        turns = self._turns
        if turns.is_paused and self.writer.is_alive and turns.loop is asyncio.get_running_loop():
            try:
                await turns.enter(self._start_closing)
            except asyncio.CancelledError:
                turns.finish()  # the event loop may be about to end
                raise
        self._start_closing()
        await self.writer.close()

    def _start_closing(self) -> asyncio.Future[None]:
        self._answers.flush()
        self.writer.start_closing()
        return _nothing()


def _nothing() -> asyncio.Future[None]:
    done = asyncio.get_running_loop().create_future()
    done.set_result(None)
    return done
