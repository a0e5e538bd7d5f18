"""Trying one promise: with a power cut right after the call, and with each fault at each of the call's system calls."""

import asyncio
from contextlib import AsyncExitStack, contextmanager, suppress
from itertools import count

import wal
from promises.kinds import NEIGHBORS
from support.either_api import done
from support.failing_disk import CTRL_C, FAILED_SYNC_WITH_SIGNAL, FailingDisk

OLD = [b"a", b"b", b"c"]
"""What a log holds before the call."""

ERRORS = wal.WALError, OSError, KeyboardInterrupt


class Trial:
    """One run of a promise, in which a fault happens at the ``number``-th call that it applies to."""

    def __init__(self, setup, fault, number):
        self.setup, self.kind, self.api = setup, setup.kind, wal.aio if setup.aio else wal
        self.disk = FailingDisk()
        self.was_judged = False
        self._fault, self._number = fault, number
        self._closing = AsyncExitStack()

    async def run(self, promise):
        async with self._closing:
            await promise(self)
        assert self.was_judged, "the row does not say what the call promises"

    async def keep(self, opening):
        """Open something until the end of the trial."""
        opened = await done(opening)
        self._closing.push_async_callback(attempt, opened.close)
        return opened

    async def open(self, items=OLD, **options):
        """Open the log and its neighbor, and add these items."""
        log = await self.keep(self.kind.open(self.api, self.disk, **self.setup.options, **options))
        if self.setup.beside:
            await self.keep(NEIGHBORS[self.setup.beside](self.kind, self.disk))
        for item in items:
            await self.add(log, item)
        return log

    async def add(self, log, item):
        return await done(self.kind.add(log, item))

    @contextmanager
    def promises(self, wanted, *, read=None, earlier=OLD):
        """
        Run a block with the fault, and cut the power.

        If the block returns, ``read(disk)``, by default the list of items, must be ``wanted``. It may raise only
        because of the fault. The log must then still open, and start with the ``earlier`` items if it syncs its saves.
        """
        self.disk.arm(self._fault, self._number)
        try:
            yield
        except ERRORS:
            if not self.disk.was_hit:
                raise
            if earlier is not None:
                found = self.kind.recover(self.disk.after_power_cut())
                assert not self.setup.sync or found[: len(earlier)] == earlier
        else:
            assert (read or self.kind.recover)(self.disk.after_power_cut()) == wanted
        finally:
            self.disk.disarm()
        self.was_judged = True


async def attempt(call, *arguments):
    """Make a call that may fail."""
    with suppress(*ERRORS):
        await done(call(*arguments))


def try_promise(promise, setup, faults):
    """Try a promise without a fault, and then with each. Return the number of trials in which a fault happened."""
    with asyncio.Runner() as runner:

        def run(fault, number):
            trial = Trial(setup, fault, number)
            try:
                runner.run(trial.run(promise))
            except Exception as error:
                error.add_note(f"with {fault.name} at call {number}" if fault else "with only a power cut")
                raise
            return trial.disk.was_hit

        run(None, 0)
        # In asyncio, a worker thread makes the system calls, and signals never arrive there.
        possible = [fault for fault in faults if not (setup.aio and fault in (CTRL_C, FAILED_SYNC_WITH_SIGNAL))]
        return sum(next(hits for hits in count() if not run(fault, hits + 1)) for fault in possible)
