"""Each clause of the guess that a log makes without ``replace=``. Programs may rely on them, so they are frozen."""

import asyncio
import contextvars
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest

import wal
from support.unsynced import UNSYNCED
from wal import NEXT


@dataclass
class Command(wal.JSONRecord, wal.LogEntry):
    index: int
    term: int | str | None = None


REGISTRY = wal.RecordRegistry(entry=Command)


@pytest.fixture
def log(path):
    with wal.WAL.create(path, registry=REGISTRY, fs=UNSYNCED) as log:
        yield log


@pytest.fixture(params=["save", "submit"])
def is_refused(request, log, recwarn):
    def is_refused(*arguments):
        try:
            getattr(log, request.param)(None, [Command(*arguments)])
        except wal.IndexOrderError as error:
            assert "replace=False" in str(error) and "replace=True" in str(error)
            return True
        return False

    return is_refused


def elsewhere(call, *arguments):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(contextvars.Context().run, call, *arguments).result()


def append(log, term=None):
    elsewhere(log.save, None, [Command(NEXT, term)])


def test_the_index_after_a_reading_must_be_free_also_at_a_retry(log, is_refused):
    assert log.last_index == 0
    append(log)
    assert is_refused(1) and is_refused(1)


@pytest.mark.parametrize("index", [1, 3])
def test_any_other_index_replaces(log, is_refused, index):
    append(log)
    assert log.last_index == 1
    append(log)
    append(log)
    assert not is_refused(index)


@pytest.mark.parametrize("index", [1, NEXT])
def test_a_reading_counts_for_one_save(log, is_refused, index):
    assert log.last_index == 0
    assert not is_refused(index)
    assert not is_refused(1)


def test_a_save_without_entries_does_not_use_up_a_reading(log, is_refused):
    assert log.last_index == 0
    log.save_state(wal.CommitState(NEXT))
    append(log)
    assert is_refused(1)


def test_a_reading_counts_only_in_its_thread(log, is_refused):
    assert elsewhere(lambda: log.last_index) == 0
    append(log)
    assert not is_refused(1)


def test_a_reading_counts_only_for_its_log(log, is_refused, tmp_path):
    with wal.WAL.create(tmp_path / "other") as other:
        assert other.last_index == 0
        append(log)
        assert not is_refused(1)


def test_reading_the_entries_is_no_reading_of_last_index(log, is_refused):
    assert log.entries() == []
    append(log)
    assert not is_refused(1)


def test_a_task_that_appends_leaves_the_reading_to_the_one_that_made_it(log, is_refused):
    async def child():
        log.save(None, [Command(NEXT)])

    async def main():
        assert log.last_index == 0
        await asyncio.create_task(child())
        assert is_refused(1)

    asyncio.run(main())


@pytest.mark.parametrize("is_complete", [False, True])
def test_a_save_that_was_not_meant_to_append_may_be_replaced_once_it_is_complete(log, is_refused, is_complete):
    assert log.last_index == 0
    elsewhere(log.save if is_complete else log.submit, None, [Command(1)])
    assert is_refused(1) is not is_complete


def test_a_save_that_followed_its_own_reading_was_meant_to_append(log, is_refused):
    assert log.last_index == 0
    elsewhere(lambda: log.save(None, [Command(log.last_index + 1)]))
    assert is_refused(1)


def test_a_save_after_a_replacement_in_progress_was_meant_to_append(log, is_refused):
    log.save(None, [Command(1)])
    other = contextvars.Context()
    assert log.last_index == other.run(lambda: log.last_index) == 1
    elsewhere(log.save, None, [Command(2)])
    elsewhere(log.submit, None, [Command(1)])
    other.run(log.save, None, [Command(2)])
    assert is_refused(2)


def test_the_entries_after_an_append_do_not_count_as_appended(log, is_refused):
    append(log)
    assert log.last_index == 1
    elsewhere(log.save, None, [Command(2)])
    assert not is_refused(2)


def test_an_append_that_was_replaced_no_longer_counts(log, is_refused):
    assert log.last_index == 0
    append(log)
    elsewhere(log.save, None, [Command(1)])
    assert not is_refused(1)


@pytest.mark.parametrize(
    "old, new, expected",
    [(1, 2, False), (2, 1, False), (1, 1, True), (None, 1, True), (1, None, True), ("a", "b", True)],
)
def test_only_another_integer_term_replaces_an_append(log, is_refused, old, new, expected):
    assert log.last_index == 0
    append(log, old)
    assert is_refused(1, new) is expected


def test_a_new_term_that_replaces_uses_up_the_reading(log, is_refused):
    assert log.last_index == 0
    append(log, 1)
    assert not is_refused(1, 2)
    elsewhere(log.truncate_after, 0)
    append(log, 2)
    assert not is_refused(1, 2)


def test_a_new_term_that_appends_is_protected(log, is_refused):
    append(log, 1)
    assert log.last_index == 1
    elsewhere(lambda: log.save(None, [Command(log.last_index + 1, 2)]))
    assert is_refused(2, 2)


@pytest.mark.parametrize(
    "method, state, container", [("submit", None, list), ("save", None, tuple), ("save", wal.CommitState(NEXT), list)]
)
def test_a_new_term_that_appends_in_any_other_way_may_be_replaced(log, is_refused, method, state, container):
    append(log, 1)
    assert log.last_index == 1
    elsewhere(lambda: getattr(log, method)(state, container([Command(log.last_index + 1, 2)])))
    log.sync()
    assert not is_refused(2, 2)


def test_a_task_that_appends_with_a_new_term_uses_up_the_reading_that_it_inherited(log, is_refused):
    append(log, 1)
    assert log.last_index == 1
    contextvars.copy_context().run(log.save, None, [Command(NEXT, 2)])
    assert not is_refused(2, 2)


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("index, is_complete, warns", [(2, False, True), (3, False, False), (2, True, False)])
def test_a_reading_by_another_thread_warns_while_it_is_out_of_date(log, recwarn, index, is_complete, warns):
    log.save(wal.CommitState(1), [Command(1)])
    log.submit(None, [Command(2), Command(3)])
    assert elsewhere(lambda: log.last_index) == 1
    if is_complete:
        log.sync()
    log.save(None, [Command(index)])
    assert ["save in progress" in str(each.message) for each in recwarn] == [True] * warns


def test_a_reading_of_an_idle_log_warns_nobody(log, recwarn):
    log.save(wal.CommitState(1), [Command(1)])
    assert elsewhere(lambda: log.last_index) == 1
    log.submit(None, [Command(2)])
    log.save(None, [Command(2)])
    assert not recwarn


class Fields(wal.LogEntry):
    asked = ()

    def __init__(self, index):
        self.index = index

    def __getattr__(self, name):
        self.asked += (name,)
        raise KeyError(name)

    def __eq__(self, other):
        return self.index == other.index

    def marshal(self):
        return b"%d" % self.index

    @classmethod
    def unmarshal(cls, data):
        return cls(int(data))


@pytest.mark.parametrize("replace", [None, False, True])
def test_an_entry_needs_no_term_and_a_log_with_the_option_does_not_ask(path, replace):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Fields), replace=replace) as log:
        assert log.save(None, [entry := Fields(1)]) == range(1, 2)
    assert entry.asked == (("term",) if replace is None else ())
