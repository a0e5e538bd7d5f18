"""A follower raises if its log was replaced or has lost saves, and never if the log is healthy."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from random import Random

import httpx
import pytest

import wal
from support.backups import back_up
from support.logs import HANG
from wal._storage.remote.backend import MAX_OLD_STATES

pytestmark = pytest.mark.posix("deleting an open file")

MARKS_AND_ENTRIES = wal.RecordType.SNAPSHOT, wal.RecordType.ENTRY


@dataclass
class Word(wal.JSONRecord, wal.LogEntry):
    text: str
    index: int = wal.NEXT


@dataclass
class Progress(wal.JSONRecord, wal.HardState):
    position: int = 0
    committed: int = 0


REGISTRY = wal.RecordRegistry(entry=Word, state=Progress)


def open_storage(backend):
    options = {"segment_bytes": 4096} if backend.is_local else {}
    return wal.open_storage(backend(), registry=REGISTRY, retention=wal.Retention(snapshots=1), **options)[0]


def open_reader(backend):
    return (wal.WALReader if backend.is_local else wal.open_reader)(backend(), registry=REGISTRY)


def release_all(storage):
    storage.save_snap(snapshot := wal.SnapshotData(storage.last_index))
    storage.release(snapshot)


def write(backend, letters):
    """Open the storage, and save each letter. A "!" releases all entries, and a "+" fills a segment."""
    with open_storage(backend) as storage:
        for letter in letters:
            if letter == "!":
                release_all(storage)
            else:
                storage.save(None, [Word(letter * (5000 if letter == "+" else 1))])


def text(records):
    return "".join(record.value.text[0] for record in records if record.type is wal.RecordType.ENTRY)


def replace_later(backend, tmp_path, kept, lost):
    """Write two runs of letters, and return a function that takes the second away."""
    if kept:
        write(backend, kept)
    restore = back_up(backend, tmp_path)
    write(backend, lost)
    return restore


REPLACEMENTS = {
    "new and shorter": ("", "ab", "X"),
    "new and as long": ("", "ab", "XY"),
    "new and longer": ("", "ab", "XYZ"),
    "new with the same last entry": ("", "ab", "XbZ"),
    "new with fewer segments": ("", "a+b+c", "X"),
    "restored": ("a", "bc", ""),
    "restored and as long": ("a", "bc", "XY"),
    "restored and longer": ("a", "bc", "XYZ"),
    "restored with fewer segments": ("a", "+b+c", "X"),
}


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("kept", "lost", "new"), REPLACEMENTS.values(), ids=REPLACEMENTS)
def test_a_follower_of_a_replaced_log_raises_and_a_new_one_works(any_backend, tmp_path, kept, lost, new):
    restore, reader = replace_later(any_backend, tmp_path, kept, lost), open_reader(any_backend)
    with reader.follow(1, timeout_s=0) as records:
        assert text(records) == kept + lost
        restore()
        if new:
            write(any_backend, new)
        for _ in range(2):
            with pytest.raises(wal.CorruptionError, match=r"replaced, or has lost saves.*start a new follower"):
                next(records)
    with reader.follow(1, timeout_s=0) as records:
        assert text(records) == kept + new


@pytest.mark.one_quick_case
@pytest.mark.parametrize("kept", ["", "a"], ids=["new", "restored"])
@pytest.mark.parametrize("restarts", [False, True])
def test_a_follower_does_not_go_on_in_another_history_that_was_released(any_backend, tmp_path, kept, restarts):
    restore = replace_later(any_backend, tmp_path, kept, "bc")
    with open_reader(any_backend).follow(1, timeout_s=0) as records:
        assert text(records) == kept + "bc"
        restore()
        for letters in ["XY", "!Z"] if restarts else ["XY!Z"]:
            write(any_backend, letters)
        # A directory keeps no trace of released segments, so its follower may seem to have been overtaken.
        with pytest.raises((wal.CorruptionError, wal.CompactedError) if any_backend.is_local else wal.CorruptionError):
            next(records)


@pytest.mark.parametrize("new", ["X", "XYZ"])
@pytest.mark.parametrize("in_asyncio", [False, True])
def test_a_waiting_follower_notices_a_restore(any_backend, tmp_path, monkeypatch, new, in_asyncio):
    def replace():
        restore()
        write(any_backend, new)

    async def follow():
        async with wal.aio.follow(reader, 1) as records, asyncio.timeout(HANG):
            async for record in records:
                if record.value == Word("c", 3):
                    replace()
                assert text([record]) in "abc"

    monkeypatch.setattr("wal._remote.values.cursor.LIST_S", 0.05)
    restore, reader = replace_later(any_backend, tmp_path, "a", "bc"), open_reader(any_backend)
    with pytest.raises(wal.CorruptionError, match="replaced"):
        if in_asyncio:
            asyncio.run(follow())
        else:
            with reader.follow(1) as records:
                for record in records:
                    if record.value == Word("c", 3):
                        replace()
                    assert text([record]) in "abc"


class Follower:
    """Follows a healthy log, and keeps its entries. It starts again where the log starts if it is overtaken."""

    def __init__(self, reader, stack):
        self._reader, self._stack = reader, stack
        self.start(1)

    def start(self, index):
        self.entries, self.records = [], self._stack.enter_context(self._reader.follow(index, timeout_s=0))

    def catch_up(self):
        for record in self.records:
            if record.type is wal.RecordType.ENTRY:
                self.entries = [*(each for each in self.entries if each.index < record.value.index), record.value]
            elif record.type is wal.RecordType.TRUNCATE:
                first, last = record.value
                self.entries = [each for each in self.entries if first <= each.index <= last]


class Writer:
    """Appends, and then does one more thing that a healthy log may meet."""

    def __init__(self, backend, stack, seed):
        self._backend, self._stack, self._random = backend, stack, Random(seed)
        self.storage = stack.enter_context(open_storage(backend))

    def append(self):
        self.storage.save(None, [Word(self._random.choice("abc") * self._random.choice([1, 2000])) for _ in range(3)])

    def disturb(self):
        storage = self.storage
        match self._random.randrange(8):
            case 0 | 1:
                release_all(storage)
            case 2:
                storage.save_snap(wal.SnapshotData(storage.last_index - 1))
            case 3:
                storage.truncate_after(storage.last_index - 1)
            case 4:
                storage.truncate_before(storage.last_index + 1)
            case 5:
                storage.reset(storage.last_index + 1, erase=True)
            case restarts:
                for _ in range(restarts - 5):
                    if self._backend.is_local or self._random.random() < 0.5:  # otherwise it is a takeover
                        self.storage.close()
                    self.storage = self._stack.enter_context(open_storage(self._backend))


@pytest.mark.one_quick_case
@pytest.mark.parametrize("seed", range(2))
def test_a_healthy_log_raises_no_alarm(any_backend, seed):
    random = Random(seed)
    with ExitStack() as stack:
        writer, reader = Writer(any_backend, stack, seed), open_reader(any_backend)
        followers = {Follower(reader, stack): share for share in (1, 0.6, 0.3)}  # of the steps that it sees
        for step in [writer.append, writer.disturb] * 25:
            step()
            storage = writer.storage
            for follower, share in followers.items():
                if random.random() < share:
                    try:
                        follower.catch_up()
                    except wal.CompactedError:
                        assert share < 1 or step == writer.disturb
                        follower.start(storage.first_index)
                        follower.catch_up()
                    entries = [entry for entry in follower.entries if entry.index >= storage.first_index]
                    assert entries == storage.entries(storage.first_index, storage.last_index + 1)


def test_a_follower_goes_on_if_later_owners_release_what_it_has_read(any_backend):
    write(any_backend, "ab")
    with open_reader(any_backend).follow(1, timeout_s=0) as records:
        assert text(records) == "ab"
        for letters in "", "", "!c", "", "d":
            write(any_backend, letters)
        assert text(records) == "cd"


@pytest.mark.one_quick_case
@pytest.mark.parametrize("in_asyncio", [False, True])
def test_a_healthy_log_raises_no_alarm_while_it_changes(any_backend, monkeypatch, in_asyncio):
    def last_index():
        for _ in range(20):
            writer.append()
            writer.disturb()
        return writer.storage.save(None, [Word("end")])[0]

    def is_end(record):
        return record.type is wal.RecordType.ENTRY and record.value.text == "end"

    async def follow():
        async with wal.aio.follow(reader) as records:
            async for record in records:
                if is_end(record):
                    return record

    monkeypatch.setattr("wal._remote.values.cursor.LIST_S", 0.01)
    with ExitStack() as stack, ThreadPoolExecutor(1) as pool:
        writer, reader, end = Writer(any_backend, stack, 2), open_reader(any_backend), None
        writing = pool.submit(last_index)
        while end is None:
            assert not writing.done() or writing.result()
            with suppress(wal.CompactedError):
                if in_asyncio:
                    end = asyncio.run(asyncio.wait_for(follow(), HANG))
                else:
                    with reader.follow(timeout_s=0) as records:
                        while end is None and (not writing.done() or writing.result()):
                            end = next(filter(is_end, records), None)
        assert end.value.index == writing.result()


def test_a_follower_goes_on_if_a_release_compacts_the_hard_states(any_backend):
    with open_storage(any_backend) as storage, open_reader(any_backend).follow(1, timeout_s=0) as records:
        storage.save(Progress(0, 1), [Word("a")])
        storage.save_snap(snapshot := wal.SnapshotData(1))
        for position in range(MAX_OLD_STATES + 100):  # enough to fill a segment
            storage.save_state(Progress(position, 1))
        assert text(records) == "a"
        storage.release(snapshot)
        storage.save(None, [Word("b")])
        assert [record.value.index for record in records if record.type in MARKS_AND_ENTRIES] == [1, 2]


@pytest.mark.parametrize("any_backend", ["etcd"], indirect=True)
def test_a_follower_goes_on_if_etcd_compacts_its_history(any_backend, etcd):
    def post(method, **fields):
        response = httpx.post(f"http://{etcd.endpoints[0]}/v3/kv/{method}", json=fields, trust_env=False)
        return response.raise_for_status().json()

    write(any_backend, "ab")
    with open_reader(any_backend).follow(1, timeout_s=0) as records:
        assert text(records) == "ab"
        write(any_backend, "!c")
        post("compaction", revision=post("range", key="AA==")["header"]["revision"], physical=True)
        assert text(records) == "c"
