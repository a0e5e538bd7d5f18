"""A call that decodes in a thread rounds decimals as its caller does, and gets nothing else of the caller's context."""

import asyncio
import decimal
import subprocess
import sys
from contextvars import Context, ContextVar
from dataclasses import dataclass, field
from decimal import ROUND_DOWN, ROUND_HALF_UP, localcontext

import pytest

import wal.aio
from support.tasks import run

REQUEST = ContextVar("request", default=None)


def settings():
    context = decimal.getcontext()
    return context.rounding, context.prec


@dataclass
class Probe(wal.LogEntry):
    """Remembers the context in which it was decoded."""

    index: int = wal.NEXT
    settings: tuple = field(default=(), compare=False)
    rest: tuple = field(default=(), compare=False)

    def marshal(self):
        return b"%d" % self.index

    @classmethod
    def unmarshal(cls, data):
        return cls(int(data), settings(), (REQUEST.get(), decimal.getcontext().traps[decimal.Inexact]))


class Settings:
    """A codec whose values come back as the settings with which they were decoded."""

    def encode(self, value):
        return b"value"

    def decode(self, data):
        return settings()


REGISTRY = wal.RecordRegistry(entry=Probe)
AT_OPENING, LATER = (ROUND_DOWN, 40), (ROUND_HALF_UP, 50)


def using(rounding, precision):
    return localcontext(rounding=rounding, prec=precision)


@pytest.fixture
def place(backend):
    with wal.open_storage(backend(), registry=REGISTRY)[0] as storage:
        storage.save(None, [Probe()])
    return backend()


def test_a_storage_decodes_with_the_settings_of_each_call(place):
    async def main():
        with using(*AT_OPENING):
            storage, recovered = await wal.aio.open_storage(place, registry=REGISTRY)
        async with storage:
            assert recovered.entries[0].settings == AT_OPENING
            with using(*LATER):
                assert (await storage.entry(1)).settings == (await storage.entries())[0].settings == LATER
            rounding, precision = settings()
            if getattr(sys.flags, "thread_inherit_context", False):  # as on free-threaded Python
                precision = AT_OPENING[1]  # the worker has started with this one, and no call lowers it
            assert (await storage.entry(1)).settings == (rounding, precision)

    run(main)


def test_read_wal_decodes_with_the_callers_settings(path):
    async def main():
        async with wal.aio.AsyncWAL.create(path, registry=REGISTRY) as log:
            await log.save(None, [Probe()])
        with using(*LATER):
            log, _, _, [entry] = await wal.aio.read_wal(path, registry=REGISTRY)
        await log.close()
        assert entry.settings == LATER

    run(main)


def test_a_follower_decodes_with_the_callers_settings(backend, place):
    async def main():
        async with wal.aio.follow(reader, 1) as records:
            async for record in records:
                if record.type is wal.RecordType.ENTRY:
                    assert record.value.settings == LATER
                    return

    reader = (wal.WALReader if backend.is_local else wal.open_reader)(place, registry=REGISTRY)
    with using(*LATER):
        run(main)


def test_a_deferred_save_is_renumbered_with_the_callers_settings(path):
    seen = []

    class Noting(Probe):
        def marshal(self):
            seen.append(settings())
            return super().marshal()

    async def main():
        async with wal.aio.AsyncWAL.create(path, registry=wal.RecordRegistry(entry=Noting)) as log:
            with using(*LATER):
                truncating, saving = log.truncate_before(1), log.save(None, [Noting()])
                log.log.save(None, [Noting()])  # takes the index for which the deferred save was marshalled
            await asyncio.gather(truncating, saving)
            assert log.last_index == 2

    run(main)
    assert set(seen) == {LATER}


def test_values_are_decoded_with_the_callers_settings(backend):
    async def main():
        async with (
            wal.aio.open(backend(), codec=Settings()) as log,
            wal.aio.consumer(backend(), "shipper", codec=Settings()) as consumer,
        ):
            await log.append(None)
            with using(*LATER):
                assert [await log[1]] == await log[:] == [value async for _, value in log] == [LATER]
                async with log.follow(1) as follower:
                    assert await anext(follower) == (1, LATER)
                assert await consumer.poll() == [(1, LATER)]

    run(main)


def test_jobs_are_decoded_with_the_callers_settings(path):
    async def main():
        async with wal.aio.Queue(path, Settings(), attempts=1) as queue:
            await queue.put(None)
            with using(*LATER):
                with pytest.raises(ZeroDivisionError):
                    async with queue.take() as job:
                        assert job == LATER
                        raise ZeroDivisionError
                [failed] = await queue.failed()
                assert failed.job == LATER

    run(main)


@pytest.mark.parametrize("in_background", [False, True])
def test_events_are_decoded_with_the_callers_settings(path, in_background):
    def open():
        options = {"codec": Settings(), "state_codec": None, "background_snapshots": in_background}
        return wal.aio.StateMachine(path, lambda state, event: wal.NewState(list(event)), [], **options)

    async def main():
        async with open() as machine:
            await machine.update(None)
        with using(*AT_OPENING):
            machine = await open()
        async with machine:
            assert machine.state == [*AT_OPENING]
            with using(*LATER):
                assert [event async for _, event in machine.events()] == [LATER]

    run(main)


def test_a_worker_gets_no_lowered_precision_trap_or_variable(place):
    async def main():
        async with (await wal.aio.open_storage(place, registry=REGISTRY))[0] as storage:
            REQUEST.set("checkout")
            with localcontext(rounding=ROUND_DOWN, prec=3, traps=[decimal.Inexact]):
                entry = await storage.entry(1)
        assert (entry.settings, entry.rest) == ((ROUND_DOWN, decimal.DefaultContext.prec), (None, False))

    run(main)


def test_a_worker_follows_a_default_context_that_changes_after_opening(place, monkeypatch):
    async def main():
        async with (await wal.aio.open_storage(place, registry=REGISTRY))[0] as storage:
            monkeypatch.setattr(decimal.DefaultContext, "rounding", ROUND_HALF_UP)
            assert (await storage.entry(1)).settings[0] == ROUND_HALF_UP == settings()[0]

    Context().run(run, main)


def test_a_program_without_decimals_does_not_import_decimal(path):
    program = """if True:
        import sys, wal
        with wal.WAL.create(sys.argv[1]) as log, wal.Batcher(log, on_saved=id):
            assert "decimal" not in sys.modules
    """
    subprocess.run([sys.executable, "-c", program, path], check=True)
