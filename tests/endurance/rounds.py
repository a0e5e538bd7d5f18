"""
What a service is made of. It runs in rounds, each of which opens a log, works on it, and closes it.

A service is written once, as a coroutine, and a round runs it in one of four *flavors*: on ``wal`` with real threads or
with gevent's, or on ``wal.aio`` with either event loop. ``await done(...)`` takes the result of both APIs. With
threads, no coroutine ever suspends.

The groups take turns at a short *burst* of work, so that all of them together need about one core.
"""

import asyncio
import faulthandler
import math
import os
import random
import sys
import threading
import time
import traceback
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass

import wal
from endurance.boards import COUNTED, EXITING, RUNNING
from endurance.watchdog import LATE_S, OVERSTAY_S, STALL_S, report_memory
from support.either_api import done
from support.processes import fork

CYCLE_S, BURST_S = 5, 0.4
SILENCE_S = 1.5
"""Nothing is written for this long after a burst, or the next item would hide a lost wake-up."""


@dataclass
class Item(wal.JSONRecord, wal.LogEntry):
    writer: str
    number: int  # a kill or a cancellation can repeat one
    padding: str = ""
    index: int = 0  # in a log of records


def since_burst_s(offset_s):
    """Return how long ago a group's last burst began."""
    return (time.monotonic() - offset_s) % CYCLE_S


def fail(message):
    """End the process. The watchdog reports the first line."""
    print(f"FAULT {message}", file=sys.stderr, flush=True)
    faulthandler.dump_traceback()
    os._exit(1)


def fail_with(error):
    fail(f"raised {error!r}\n{''.join(traceback.format_exception(error))}")


def run_blocking(coroutine):
    try:
        coroutine.send(None)
    except StopIteration:
        pass
    except BaseException as error:
        fail_with(error)


def some_timeout():
    return random.choice((0, 0.001, 0.06, 0.5, 3))


class Round:
    """A *step* is a coroutine function without arguments, which the round repeats until it is over."""

    def __init__(self, role, boards, flavor, seconds):
        self.role, self.boards, self.flavor = role, boards, flavor
        self.name, self.log, self.board = role.name, role.log, boards.of[role.name]
        self.is_async = flavor in ("asyncio", "uvloop")
        self.api = wal.aio if self.is_async else wal
        self._end = time.monotonic() + seconds
        self._free_calls = list(self.board.calls)
        self.count(flavor)

    def count(self, what):
        self.board.counts[COUNTED.index(what)] += 1

    # ----------------------------------------------------------------------------------------------------------- time

    def is_over(self):
        return time.monotonic() > self._end or self.boards.clocks.phase == EXITING or self.role.is_orphan()

    def end_early(self):
        self._end = time.monotonic()

    async def sleep(self, seconds):
        """This is watched too, because a sleep ends only if the event loop runs."""
        with self.within(seconds + OVERSTAY_S, "a short sleep"):
            await done(asyncio.sleep(seconds) if self.is_async else time.sleep(seconds))

    async def rest(self):
        """Return at once during a burst, and otherwise after a while. So a log is sometimes busy, and often idle."""
        while not self.is_over() and (since_s := since_burst_s(self.role.offset_s)) > BURST_S:
            if since_s > BURST_S + SILENCE_S and random.random() < 0.2:
                return
            await self.sleep(min(CYCLE_S - since_s, random.uniform(0.3, 1), max(self._end - time.monotonic(), 0)))

    # -------------------------------------------------------------------------------------------------- watched calls

    @contextmanager
    def within(self, limit_s, what):
        """Have the watchdog fail the run if the block takes longer."""
        call = self._free_calls.pop()
        call.what = f"{what} ({self.flavor})".encode()
        call.start_s = self.board.last_call_s = self.boards.clocks.fair_s
        call.deadline_s = call.start_s + limit_s
        try:
            yield
        finally:
            call.deadline_s = 0
            self._free_calls.append(call)

    def timed(self, what, timeout_s):
        self.count("calls")
        if timeout_s is None:
            return self.within(math.inf, what)
        return self.within(timeout_s + OVERSTAY_S, f"{what} with a timeout of {timeout_s} s")

    async def call(self, function, *arguments, **options):
        """Make a call that has no timeout, but no reason to wait for long either."""
        self.count("calls")
        with self.within(STALL_S, getattr(function, "__qualname__", "a call")):
            return await done(function(*arguments, **options))

    @asynccontextmanager
    async def opened(self, function, *arguments, **options):
        result = await self.call(function, *arguments, **options)
        thing = result[0] if isinstance(result, tuple) else result
        try:
            yield thing
        finally:
            await self.call(thing.close)

    async def wait_for_item(self, what, timeout_s, call, item_of):
        """Make a call that waits for an item, and check that it neither misses its timeout nor oversleeps the item."""
        start_s = self.boards.clocks.idle_s
        with self.timed(what, timeout_s):
            result = await done(call())
        if not result:
            self.count("timeouts")
        elif isinstance(item := item_of(result), Item) and item.number:
            writer = self.boards.writer(item.writer)
            if writer.count >= item.number:
                acknowledged_s = writer.times_s[item.number % len(writer.times_s)]
                if (late_s := self.boards.clocks.idle_s - max(start_s, acknowledged_s)) > LATE_S:
                    print(f"{what} ({self.flavor}) overslept an item by {late_s:.1f} s", flush=True)
                    self.board.late_wakeups += 1
        return result

    # ---------------------------------------------------------------------------------------------------------- steps

    def writer(self, number, save, run=10):
        """
        Return a step that saves the next item of one of this service's writers.

        In a burst, it saves at least ``run`` items, however long that takes on a crowded machine.
        """
        acknowledged, owed = self.board.writers[number], 0

        async def save_next():
            item = Item(f"{self.name}.{number}", acknowledged.count + 1, "x" * random.choice((0, 100, 5000, 50_000)))
            await self.call(save, item)
            acknowledged.times_s[item.number % len(acknowledged.times_s)] = self.boards.clocks.idle_s
            acknowledged.count = item.number

        async def write():
            nonlocal owed
            if not owed:
                await self.rest()
                owed = run if since_burst_s(self.role.offset_s) < BURST_S else 1
            owed -= 1
            acknowledged.is_saving = True  # first, so that the readers do not exit while a save may wait for them
            try:
                if self.boards.clocks.phase == RUNNING:
                    return await save_next()
            finally:
                acknowledged.is_saving = False
            await self.sleep(0.1)

        return write

    def writers(self, count, save):
        return [self.writer(number, save) for number in range(count)]

    def often(self, action):
        """Return a step that acts throughout a burst, but leaves time for the others."""

        async def step():
            await self.rest()
            await action()
            await self.sleep(random.uniform(0, 0.05))

        return step

    def now_and_then(self, action):
        """Return a step that acts about once in a burst, while the other steps are busy."""

        async def step():
            await self.rest()
            await self.sleep(random.uniform(0, BURST_S))
            await action()
            await self.sleep(min(SILENCE_S, max(self._end - time.monotonic(), 0)))

        return step

    async def in_fork(self, call):
        """Make a blocking call in a forked child. Under gevent, the child would also go on with all other steps."""
        assert self.flavor != "gevent"
        if not (pid := fork()):
            try:
                call()
            except BaseException as error:
                fail_with(error)
            os._exit(0)
        self.board.forked_pid = pid
        self.count("forks")
        with self.within(STALL_S, "a forked child"):
            _, status = await done(asyncio.to_thread(os.waitpid, pid, 0) if self.is_async else os.waitpid(pid, 0))
        self.board.forked_pid = 0
        assert status == 0, f"a forked child ended with {os.waitstatus_to_exitcode(status)}"

    async def _compute(self):
        """In some bursts, compete for the GIL and keep the event loop busy."""
        await self.rest()
        end = time.monotonic() + random.choice((0, 0, 0.02, 0.15))
        while time.monotonic() < end and since_burst_s(self.role.offset_s) < BURST_S:
            sum(range(random.choice((2_000, 20_000, 100_000))))
            await self.sleep(0)
        await self.sleep(max(BURST_S - since_burst_s(self.role.offset_s), 0))
        report_memory(self.board)

    # ---------------------------------------------------------------------------------------------------- concurrency

    async def repeat(self, step):
        while not self.is_over():
            await step()
            await self.sleep(0)  # with gevent, a step need not give way

    def cancelled_at_times(self, step):
        """Return a step that, in asyncio, is sometimes cancelled after a moment."""

        async def cancellable():
            try:
                async with asyncio.timeout(random.uniform(0, 0.004) if random.random() < 0.1 else None) as timeout:
                    await step()
            except TimeoutError:
                if not timeout.expired():
                    raise
                self.count("cancellations")

        return cancellable if self.is_async else step

    async def parallel(self, main, *others):
        """Run coroutines side by side. With threads, the first gets the main thread, and so the signal handlers."""
        if self.is_async:
            return await asyncio.gather(*map(_or_fail, (main, *others)))
        threads = [threading.Thread(target=run_blocking, args=[other]) for other in others]
        for thread in threads:
            thread.start()
        run_blocking(main)
        for thread in threads:
            thread.join()

    async def together(self, *steps, uncancelled=()):
        """Repeat steps side by side, and beside a computation."""
        steps = [*map(self.cancelled_at_times, steps), *uncancelled]
        await self.parallel(*map(self.repeat, [*random.sample(steps, len(steps)), self._compute]))

    async def until_closed(self, thing, wait, *steps):
        """Call a function that waits forever. Repeat steps meanwhile, and then close something, which must wake it."""
        has_returned = False

        async def waiting():
            nonlocal has_returned
            with suppress(wal.WALClosedError):
                await done(wait())
            has_returned = True

        async def closing():
            await self.together(*steps)
            await self.call(thing.close)
            with self.within(OVERSTAY_S, f"a wait on a closed {type(thing).__name__}"):
                while not has_returned:
                    await self.sleep(0.01)

        await self.parallel(waiting(), closing())


async def _or_fail(coroutine):
    """Fail before the error has closed anything, so that the other tasks add no errors of their own."""
    try:
        await coroutine
    except BaseException as error:
        fail_with(error)
