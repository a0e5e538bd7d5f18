"""A directory has files of two times: daily backups that share it open, and a backup over its log does not."""

import shutil
from contextlib import contextmanager

import pytest

import wal
from support.logs import segments
from wal._backup.copy import copy_log

LARGE = bytes(200_000)


@contextmanager
def storage(path, last_save=LARGE):
    with wal.open_storage(path)[0] as log:

        def work():
            index = log.save(wal.CommitState(wal.NEXT), [wal.Entry(wal.NEXT)] * 3)[-1]
            log.save_snap(snapshot := wal.SnapshotData(index))
            log.release(snapshot)
            log.save(wal.CommitState(wal.NEXT), [wal.Entry(wal.NEXT, last_save)])

        yield log.last_index, work


def small_storage(path):
    return storage(path, b"small")


@contextmanager
def machine(path):
    def count(state, event):
        return state + 1

    with wal.StateMachine(path, count, 0, keep_events=False) as opened:

        def work():
            opened.update(b"event")
            opened.snapshot()

        yield opened.state, work


def copy_over(source, target):
    shutil.copytree(source, target, dirs_exist_ok=True)


def day(kind, path, snapshots):
    """Save some snapshots, and return a number that tells the state which the day began with."""
    with kind(path) as (found, work):
        for _ in range(snapshots):
            work()
    return found


every_kind = pytest.mark.parametrize("kind", [storage, small_storage, machine])


@pytest.mark.slow(everywhere=True)
@every_kind
@pytest.mark.parametrize("snapshots", [1, 2, 3, 5])
def test_daily_backups_in_one_directory_open_at_the_newest_state(memory, kind, snapshots):
    for _ in range(3):
        day(kind, memory / "log", snapshots)
        copy_over(memory / "log", memory / "backup")
    copy_over(memory / "backup", memory / "restored")
    newest = day(kind, memory / "log", 0)
    assert [day(kind, memory / name, 0) for name in ("backup", "backup", "restored")] == [newest] * 3
    day(kind, memory / "restored", 1)
    assert day(kind, memory / "restored", 0) > newest


def restore(source, target):
    wal.Replicator(source, store := wal.stores.MemoryStore()).close()
    wal.restore(store, target)
    for file in source.glob("copied-*"):
        file.unlink()


@pytest.mark.one_quick_case
@every_kind
@pytest.mark.parametrize("tool", [copy_over, copy_log, restore])
def test_a_backup_over_its_purged_log_is_refused(memory, kind, tool):
    day(kind, memory / "log", 2)
    tool(memory / "log", memory / "backup")
    day(kind, memory / "log", 5)
    copy_over(memory / "backup", memory / "log")
    with pytest.raises(wal.CorruptionError):
        day(kind, memory / "log", 0)


@every_kind
@pytest.mark.parametrize("tool", [copy_log, restore])
@pytest.mark.slow(everywhere=True)
def test_daily_backups_by_the_library_can_share_a_directory_too(memory, kind, tool):
    for name in "monday", "tuesday":
        day(kind, memory / "log", 5)
        tool(memory / "log", memory / name)
        copy_over(memory / name, memory / "backup")
    assert day(kind, memory / "backup", 0) == day(kind, memory / "backup", 0) == day(kind, memory / "log", 0)


@pytest.mark.parametrize("tool", [copy_over, copy_log])
def test_daily_backups_of_a_truncated_log_open(memory, tool):
    for name in "monday", "tuesday":
        with wal.read_wal(memory / "log", create=True, segment_bytes=4096).wal as log:
            for _ in range(6):
                log.truncate_before(log.save(None, [wal.Entry(wal.NEXT, bytes(5000))])[0])
        tool(memory / "log", memory / name)
        copy_over(memory / name, memory / "backup")
    assert wal.WALReader(memory / "backup").read_all().entries == [wal.Entry(12, bytes(5000))]


@pytest.mark.parametrize("first", [1, 2])
def test_leftovers_do_not_hide_a_loss(memory, first):
    for _ in range(2):
        with wal.read_wal(memory / "log", create=True, segment_bytes=4096).wal as log:
            for _ in range(3):
                log.save(None, [wal.Entry(wal.NEXT, bytes(5000))])
            log.truncate_before(first)
        if not (memory / "backup").exists():
            copy_over(memory / "log", memory / "backup")
    for file in [*segments(memory / "log")[-2:], memory / "log/live"]:  # the second copy was interrupted
        shutil.copy(file, memory / "backup")
    with pytest.raises(wal.WALError):
        wal.read_wal(memory / "backup")
    with pytest.raises(wal.CorruptionError):
        wal.verify(memory / "backup")


def test_a_gap_in_a_log_of_values_is_never_taken_for_leftovers(memory):
    for _ in range(2):
        with wal.open(memory / "log") as log:
            for _ in range(3):
                log.trim(before=log.append(b"value") + 1)
        copy_over(memory / "log", memory / "backup")
    with pytest.raises(wal.CorruptionError, match="are missing"):
        wal.open(memory / "backup", "r")


@pytest.mark.parametrize("change", [lambda data: data, lambda data: data + b"garbage", lambda data: bytes(100)])
def test_a_gap_after_a_sealed_or_damaged_segment_is_not_taken_for_leftovers(memory, change):
    with wal.WAL.create(memory, segment_bytes=4096) as log:
        for index in range(1, 6):
            log.save(None, [wal.Entry(index, bytes(5000))])
        log.truncate_before(2)
    before, missing = segments(memory)[1:3]
    before.write_bytes(change(before.read_bytes()))
    missing.unlink()
    with pytest.raises(wal.CorruptionError, match="segments between"):
        wal.WALReader(memory).entries()


def test_a_backup_over_a_truncated_storage_is_refused(memory):
    with wal.WAL.create(memory / "log") as log:
        log.reset(5)
    wal.WAL.open(memory / "log").close()
    copy_over(memory / "log", memory / "backup")
    day(small_storage, memory / "log", 1)
    copy_over(memory / "backup", memory / "log")
    with pytest.raises(wal.CorruptionError, match="backup"):
        day(small_storage, memory / "log", 0)


def test_a_backup_that_ends_with_its_footer_is_refused_over_its_log_even_without_a_mark(memory):
    day(storage, memory / "log", 2)
    copy_log(memory / "log", memory / "backup")
    day(storage, memory / "log", 5)
    copy_over(memory / "backup", memory / "log")
    (memory / "log/live").unlink()
    with pytest.raises(wal.CorruptionError, match="the log ended in this segment"):
        day(storage, memory / "log", 0)
