"""``replace=``: what a save does with an explicit index that is taken."""

import asyncio
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass

import pytest

import wal
import wal.aio
from support.unsynced import UNSYNCED
from wal import NEXT, CommitState, Entry

pytestmark = pytest.mark.filterwarnings("error")

OLD = [Entry(index, b"old") for index in (1, 2, 3)]
NEW = Entry(2, b"new")
BOTH_OPTIONS = r"replace=False.*replace=True"


@pytest.fixture(params=["WAL.create", "WAL.open", "read_wal", "directory", "store"])
def open_log(request, path):
    def open_log(**options):
        match request.param:
            case "WAL.create":
                return wal.WAL.create(path, fs=UNSYNCED, **options)
            case "WAL.open":
                wal.WAL.create(path, fs=UNSYNCED).close()
                return wal.WAL.open(path, fs=UNSYNCED, **options)
            case "read_wal":
                return wal.read_wal(path, create=True, fs=UNSYNCED, **options).wal
            case "directory":
                return wal.open_storage(path, fs=UNSYNCED, **options)[0]
        return wal.open_storage(wal.stores.MemoryStore(), **options)[0]

    return open_log


def test_false_refuses_a_taken_index_even_of_a_save_in_progress(open_log):
    with open_log(replace=False) as log:
        log.submit(CommitState(1), OLD)
        for save in log.save, log.submit:
            with pytest.raises(wal.IndexOrderError, match="replace=False") as caught:
                save(CommitState(2), [Entry(3), Entry(4)])
            assert (caught.value.found, caught.value.expected) == (3, 4)
        log.sync()
        assert (log.state, log.entries()) == (CommitState(1), OLD)
        log.truncate_after(1)
        log.save(None, [NEW])
        assert log.entries() == [OLD[0], NEW]


def test_false_refuses_an_index_that_only_a_snapshot_has_taken(path):
    with wal.WAL.create(path, replace=False) as log:
        log.save_snap(wal.SnapshotMarker(5))
        with pytest.raises(wal.IndexOrderError, match="next index is 6"):
            log.save(None, [Entry(1)])


def test_false_makes_last_index_a_conditional_append(path):
    def increment(_):
        while True:
            index = log.last_index
            value = int(log.entry(index).data)
            assert log.last_index >= index  # a second reading changes nothing
            with suppress(wal.IndexOrderError):
                return log.save(None, [Entry(index + 1, b"%d" % (value + 1))])

    with wal.WAL.create(path, replace=False, fs=UNSYNCED) as log, ThreadPoolExecutor(8) as pool:
        log.save(None, [Entry(1, b"0")])
        list(pool.map(increment, range(200)))
        assert [int(entry.data) for entry in log.entries()] == [*range(201)]


def test_true_replaces_silently_whatever_was_read(open_log):
    with open_log(replace=True) as log:
        log.save(None, OLD[:1])
        log.submit(None, OLD[1:])
        assert log.last_index == 1
        log.save(None, [NEW])
        assert log.entries() == [OLD[0], NEW]


@pytest.mark.parametrize("replace", [True, None])
def test_replacing_committed_entries_warns(open_log, replace):
    with open_log(replace=replace) as log:
        log.save(CommitState(2), OLD)
        with pytest.warns(RuntimeWarning, match="committed entries") as caught:
            log.save(None, [NEW])
        assert (len(caught), log.entries()) == (1, [OLD[0], NEW])


@pytest.mark.parametrize("state", [None, CommitState(NEXT)])
def test_the_default_warns_without_a_state_that_leaves_the_entries_uncommitted(open_log, state):
    with open_log() as log:
        log.save(None, OLD)
        with pytest.raises(RuntimeWarning, match=BOTH_OPTIONS):
            log.save(state, [NEW])
        assert (log.state, log.entries()) == (CommitState(), OLD)
        with pytest.warns(RuntimeWarning, match=BOTH_OPTIONS) as caught:
            log.save(state, [NEW])
        assert ([each.filename for each in caught], log.entries()) == ([__file__], [OLD[0], NEW])


@pytest.mark.parametrize(
    "earlier, now", [(CommitState(1), None), (CommitState(1), CommitState(2)), (None, CommitState())]
)
def test_the_default_replaces_uncommitted_entries_silently(open_log, earlier, now):
    with open_log() as log:
        log.save(earlier, OLD)
        log.save(now, [NEW])
        assert log.entries() == [OLD[0], NEW]


@dataclass
class Runs(wal.JSONRecord, wal.HardState):
    runs: int = 0


def test_a_state_without_committed_declares_nothing(path):
    with wal.WAL.create(path, registry=wal.RecordRegistry(state=Runs)) as log:
        log.save(Runs(1), OLD)
        with pytest.warns(RuntimeWarning, match=BOTH_OPTIONS):
            log.save(Runs(2), [NEW])


def test_a_save_that_slips_in_at_the_last_moment_is_not_replaced_silently(path, monkeypatch):
    with wal.WAL.create(path) as log:
        commit = log._commits.commit

        def overtaken(*arguments):
            monkeypatch.undo()
            log.save(None, [Entry(1, b"theirs")])
            return commit(*arguments)

        monkeypatch.setattr(log._commits, "commit", overtaken)
        with pytest.raises(RuntimeWarning, match=BOTH_OPTIONS):
            log.save(None, [Entry(1, b"mine")])
        assert log.entries() == [Entry(1, b"theirs")]


def test_the_handler_of_the_warning_may_use_the_log(path):
    with wal.WAL.create(path) as log, warnings.catch_warnings():
        log.save(None, OLD)
        seen = []
        warnings.simplefilter("always")
        warnings.showwarning = lambda *_: seen.append((log.entries(), threading.get_ident()))
        log.save(None, [NEW])
        assert seen == [(OLD, threading.get_ident())]


def test_the_option_is_checked_and_not_stored(path):
    with pytest.raises(TypeError, match="replace must be True or False"):
        wal.WAL.create(path, replace="false")
    with wal.WAL.create(path, replace=False) as log:
        log.save(CommitState(1), OLD)
    with wal.WAL.open(path) as log:
        assert log.save(None, [NEW]) == range(2, 3)


@pytest.mark.parametrize("is_deferred", [False, True], ids=["idle", "behind a truncation"])
@pytest.mark.parametrize("call", ["save", "submit"])
@pytest.mark.parametrize("replace, error", [(False, wal.IndexOrderError), (True, None), (None, RuntimeWarning)])
def test_asyncio_follows_the_same_rules(backend, replace, error, call, is_deferred):
    async def main():
        log, _ = await wal.aio.open_storage(backend(), replace=replace)
        async with log:
            earlier = [log.save(None, OLD), *([log.truncate_after(3)] if is_deferred else [])]
            try:
                await getattr(log, call)(None, [NEW])
            except (wal.IndexOrderError, RuntimeWarning) as found:
                assert type(found) is error
            await asyncio.gather(*earlier)
            assert await log.entries() == (OLD if error else [OLD[0], NEW])

    asyncio.run(main())


class Commit:
    committed = 1


@dataclass
class Inherits(Runs, Commit):
    pass


@dataclass
class Delegates(Runs):
    def __getattr__(self, name):
        return getattr(Commit, name)


@pytest.mark.parametrize("cls", [Inherits, Delegates])
def test_committed_need_not_be_a_field(path, cls):
    with wal.WAL.create(path, registry=wal.RecordRegistry(state=cls)) as log:
        log.save(cls(1), OLD)
        assert log.save(None, [NEW]) == range(2, 3)
