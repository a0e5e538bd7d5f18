"""
Each call that promises durability keeps that promise, in every kind of log and with every option.

A row of the table is a function with ``@row``. It makes its call inside ``trial.promises``, and is run for each of its
setups: once with a power cut right after the call, and then with each fault at each system call. The call must raise,
or lose nothing. To extend the table, add a row here, a kind or an option in ``kinds``, or a fault to ``FAULTS``.

Backups take no ``fs=``, so ``crash/test_stores_and_backups.py`` tries those.
"""

import asyncio
import logging
from contextlib import suppress

import pytest

import wal
from promises.kinds import (
    ALL,
    MACHINES,
    PATH,
    QUEUES,
    RAFT,
    RECORDS,
    SEGMENT_BYTES,
    VALUES,
    Storage,
    Values,
    entries,
    only,
)
from promises.trial import ERRORS, OLD, attempt, try_promise
from support.either_api import done, entered
from support.failing_disk import CTRL_C, FAILED_SYNC, FAILED_SYNC_WITH_SIGNAL, FULL_DISK
from support.logs import HANG

NEW = [*OLD, b"d"]
FAULTS = FAILED_SYNC, FAILED_SYNC_WITH_SIGNAL, FULL_DISK, CTRL_C
TABLE = []


def row(setups, faults=FAULTS):
    def add(promise):
        TABLE.extend(pytest.param(promise, each, faults, id=f"{promise.__name__}: {each}") for each in setups)
        return promise

    return add


class ProgramError(Exception):
    """An exception of the program's own."""


# ------------------------------------------------------------------------------------------------------------- saving


@row(only(ALL, beside=None))
async def create(trial):
    with trial.promises([], earlier=None):
        await trial.open([])


@row(only(ALL, sync=True))
async def save(trial):
    log = await trial.open()
    with trial.promises(NEW):
        await trial.add(log, b"d")


@row(only(RECORDS, sync=True))
async def save_in_a_new_segment(trial):
    log = await trial.open(full := [*OLD, bytes(SEGMENT_BYTES)])
    with trial.promises([*full, b"d"], earlier=full):
        await trial.add(log, b"d")


@row(RAFT)
async def replace_uncommitted_entries(trial):
    log = await trial.open()
    await done(log.save(None, entries(b"overruled", b"dropped")))
    with trial.promises(NEW):
        await done(log.save(None, [wal.Entry(4, b"d")]))


@row(only(VALUES, sync=True))
async def extend_at_an_expected_index(trial):
    log = await trial.open()
    with trial.promises([*NEW, b"e"]):
        await done(log.extend([b"d", b"e"], expected_index=4))


@row(only(RECORDS, sync=True) + only(VALUES, sync=True, aio=False))
async def submit_and_wait(trial):
    log = await trial.open()
    with trial.promises(NEW):
        pending = trial.kind.submit(log, b"d")
        await done(pending if trial.setup.aio else pending.wait())


@row(only(RECORDS, sync=True, beside=None))
async def save_through_a_batcher(trial):
    batcher = await trial.keep(trial.api.Batcher(await trial.open()))
    with trial.promises(NEW):
        await done(batcher.save(*entries(b"d")))


@row(MACHINES)
async def transact(trial):
    machine = await trial.open()
    with trial.promises(NEW):
        await done(machine.transact(lambda transaction: transaction.update(trial.kind.event("d"))))


@row(MACHINES)
async def update_that_takes_a_snapshot(trial):
    machine = await trial.open(snapshot_every=1)
    with trial.promises(NEW):
        await trial.add(machine, b"d")


# ------------------------------------------------------------------------------------------------ syncing and closing


@row(RECORDS + VALUES + only(MACHINES, aio=True))
async def sync(trial):
    log = await trial.open()
    with trial.promises(OLD):
        await done(log.sync())


@row(only(RECORDS + VALUES, aio=False))
async def submit_and_sync(trial):
    log = await trial.open()
    with trial.promises(NEW):
        trial.kind.submit(log, b"d")
        log.sync()


@row(only(RECORDS + VALUES + MACHINES, aio=True))
async def sync_before_awaiting_a_save(trial):
    log = await trial.open()
    saving = asyncio.ensure_future(trial.kind.add(log, b"d"))
    with trial.promises(NEW):
        await log.sync()
    await attempt(lambda: saving)


@row(ALL)
async def close(trial):
    log = await trial.open()
    with trial.promises(OLD):
        await done(log.close())


@row(only(VALUES, sync=False))
async def close_with_the_values_of_another_writer(trial):
    """The forked workers of a pool never close the log."""
    log = await trial.open([])
    worker = await trial.keep(Values.open(wal, trial.disk, sync=False))
    worker.extend(OLD)
    with trial.promises(OLD):
        await done(log.close())


@row(only(RECORDS + VALUES, aio=False))
async def submit_and_close(trial):
    log = await trial.open()
    with trial.promises(NEW):
        trial.kind.submit(log, b"d")
        log.close()


@row(only(ALL, aio=True))
async def close_before_awaiting_a_save(trial):
    """In asyncio, the error of a save goes to its own result."""
    log = await trial.open()
    with trial.promises(NEW):
        saving = asyncio.ensure_future(trial.kind.add(log, b"d"))
        try:
            await log.close()
        finally:
            await saving


@row(only(ALL, beside=None))
async def leave_a_block_by_an_exception(trial):
    log = await trial.open()
    with trial.promises(OLD), suppress(ProgramError):
        async with entered(log):
            raise ProgramError


@row(only(RECORDS, beside=None))
async def close_a_batcher_and_its_log(trial):
    batcher = await trial.keep(trial.api.Batcher(log := await trial.open()))
    await done(batcher.save(*entries(b"d")))
    with trial.promises(NEW):
        await done(batcher.close())
        await done(log.close())


@row(only(RECORDS + VALUES, sync=False), [FULL_DISK, CTRL_C])
async def close_a_log_that_has_stopped(trial):
    log = await trial.open()
    with trial.promises(OLD, read=lambda disk: trial.kind.recover(disk)[: len(OLD)]):
        await attempt(trial.add, log, b"d")
        trial.disk.disarm()
        try:
            await done(log.close())
        except ERRORS as error:
            raise AssertionError("programs must be able to close a log that has stopped") from error


@row(only(RECORDS + VALUES, sync=False, beside=None))
async def open_after_a_kill(trial):
    """What opening has recovered is durable, even at the second attempt."""
    await trial.open()
    trial.disk.kill_all()
    with trial.promises(OLD):
        await open_twice(lambda: trial.open([]))


async def open_twice(open_log):
    try:
        return await open_log()
    except ERRORS:
        return await open_log()


# -------------------------------------------------------------------------------- a service beside an unsynced writer

IMPORTS = only(VALUES, sync=False, beside=None)


def open_service(trial):
    return trial.keep(Values.open(wal, trial.disk))


@row(IMPORTS)
async def append_durably_beside_it(trial):
    service = await open_service(trial)
    await trial.open()
    with trial.promises(NEW):
        service.append(b"d")


@row(IMPORTS)
async def open_twice_and_append_durably_beside_it(trial):
    await trial.open()
    with trial.promises(NEW):
        (await open_twice(lambda: open_service(trial))).append(b"d")


@row(IMPORTS)
async def repair_a_torn_write_and_append_durably_beside_it(trial):
    dying = await open_service(trial)
    await trial.open()
    trial.disk.arm(CTRL_C, only_segments=True)
    await attempt(dying.append, b"torn" * 100)
    with trial.promises(NEW):
        (await open_twice(lambda: open_service(trial))).append(b"d")


@row(IMPORTS)
async def append_durably_after_its_sync(trial):
    service, log = await open_service(trial), await trial.open()
    with trial.promises(NEW):
        await attempt(log.sync)
        service.append(b"d")


@row(IMPORTS)
async def append_durably_after_its_close(trial):
    service, log = await open_service(trial), await trial.open()
    with trial.promises(NEW):
        await attempt(log.close)
        service.append(b"d")


@row(IMPORTS)
async def close_it_after_a_durable_append(trial):
    service, log = await open_service(trial), await trial.open()
    with trial.promises(OLD, read=lambda disk: Values.recover(disk)[: len(OLD)]):
        await attempt(service.append, b"d")
        await done(log.close())


# ------------------------------------------------------------------------------------------- snapshots and truncation


def snapshot_of(items):
    return wal.SnapshotData(len(items), b" ".join(items))


def newest_snapshot(disk):
    storage, found = wal.open_storage(PATH, create=False, fs=disk)
    storage.close()
    return found.snapshot


def marked_indexes(disk):
    return [marker.index for marker in wal.valid_snapshots(PATH, fs=disk)]


@row(RECORDS)
async def save_snap(trial):
    log = await trial.open()
    with trial.promises(snapshot_of(OLD), read=newest_snapshot):
        await done(log.save_snap(snapshot_of(OLD)))


@row(RAFT)
async def install_the_snapshot_of_a_leader(trial):
    log = await trial.open()
    with trial.promises(snapshot := snapshot_of(NEW), read=newest_snapshot, earlier=[]):
        await done(log.save_snap(snapshot, wal.CommitState(snapshot.index)))


@row(RECORDS)
async def save_the_marker_of_an_earlier_entry(trial):
    log = await trial.open()
    with trial.promises([0, 2], read=marked_indexes):
        await done(log.save_snap(wal.SnapshotMarker(2)))


@row(only(RECORDS, kind=Storage))
async def save_snap_at_index_0(trial):
    log = await trial.open([])
    with trial.promises(seed := wal.SnapshotData(0, b"seed"), read=newest_snapshot, earlier=[]):
        await done(log.save_snap(seed))


@row(only(RECORDS, kind=Storage))
async def write_snapshot(trial):
    log = await trial.open()
    with trial.promises(snapshot := snapshot_of(OLD), read=newest_snapshot):
        async with entered(log.write_snapshot(snapshot.index)) as file:
            await done(file.write(snapshot.data))


@row(only(RECORDS, kind=Storage))
async def release(trial):
    log = await trial.open([])
    for length, item in enumerate(NEW, 1):
        await trial.add(log, item)
        await done(log.save_snap(snapshot := snapshot_of(NEW[:length])))
    with trial.promises(NEW, earlier=NEW):
        await done(log.release(snapshot))


@row(MACHINES)
async def take_a_snapshot(trial):
    machine = await trial.open()
    with trial.promises(
        (OLD, True), read=lambda disk: (trial.kind.recover(disk), f"log/{3:016x}.snap" in disk.files())
    ):
        await done(machine.snapshot())


@row(RECORDS)
async def truncate_after(trial):
    log = await trial.open()
    with trial.promises(OLD[:2], earlier=OLD[:2]):
        await done(log.truncate_after(2))


@row(RECORDS)
async def truncate_before(trial):
    log = await trial.open()
    with trial.promises(OLD[1:], earlier=[]):
        await done(log.truncate_before(2))


@row(RECORDS)
async def reset(trial):
    log = await trial.open()
    with trial.promises([], earlier=[]):
        await done(log.reset(9))


@row(RECORDS)
async def reset_and_erase(trial):
    log = await trial.open()
    with trial.promises([], earlier=[]):
        await done(log.reset(4, erase=True))


@row(VALUES)
async def trim_everything(trial):
    def indexes(disk):
        with wal.open(PATH, fs=disk) as log:
            return log.first_index, log.append(b"d")

    log = await trial.open()
    with trial.promises((4, 4), read=indexes, earlier=[]):
        await done(log.trim(4))


# ------------------------------------------------------------------------------------------------- consumers and jobs

CONSUMED = only(VALUES, sync=True, beside=None) + only(VALUES, sync=True, beside="writer")


def open_consumer(trial, **options):
    return trial.keep(trial.api.consumer(PATH, "mailer", fs=trial.disk, **options))


def position(disk):
    with wal.consumer(PATH, "mailer", fs=disk) as consumer:
        return consumer.position


@row(CONSUMED)
async def start_a_consumer(trial):
    await trial.open()
    with trial.promises(3, read=position):
        await open_consumer(trial, start="newest")


@row(CONSUMED)
async def commit(trial):
    await trial.open()
    consumer = await open_consumer(trial)
    await done(consumer.poll(2))
    with trial.promises(2, read=position):
        await done(consumer.commit(2))


@row(CONSUMED)
async def seek(trial):
    await trial.open()
    consumer = await open_consumer(trial)
    with trial.promises(2, read=position):
        await done(consumer.seek(3))


@row(only(VALUES, beside="consumer"))
async def remove_a_consumer(trial):
    await trial.open()
    wal.consumer(PATH, "gone", fs=trial.disk).close()
    with trial.promises(False, read=lambda disk: "log/consumers/gone" in disk.files()):
        wal.remove_consumer(PATH, "gone", fs=trial.disk)


async def fail_a_job(queue):
    with suppress(ProgramError):
        async with entered(queue.take(timeout_s=HANG)):
            raise ProgramError


@row(QUEUES)
async def finish_a_job(trial):
    queue = await trial.open()
    with trial.promises(OLD[1:], earlier=[]):
        async with entered(queue.take(timeout_s=HANG)):
            pass


@row(QUEUES)
async def give_up_on_a_job(trial):
    queue = await trial.open()
    with trial.promises([b"b", b"c", b"failed a"], earlier=[]):
        await fail_a_job(queue)


@row(QUEUES)
async def retry_a_job(trial):
    await fail_a_job(queue := await trial.open())
    with trial.promises(OLD, earlier=[]):
        await done(queue.retry(1))


@row(QUEUES)
async def discard_a_job(trial):
    await fail_a_job(queue := await trial.open())
    with trial.promises(OLD[1:], earlier=OLD[1:]):
        await done(queue.discard(1))


@pytest.mark.slow
@pytest.mark.parametrize("promise, setup, faults", TABLE)
def test_a_call_that_promises_durability_raises_or_loses_nothing(promise, setup, faults, caplog, count):
    caplog.set_level(logging.CRITICAL, logger="wal")  # thousands of failures
    count(promises=1, faults_in_promises=try_promise(promise, setup, faults))
