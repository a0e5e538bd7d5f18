"""``write_snapshot`` and ``SnapshotData.open``."""

import asyncio
import copy
import dataclasses
import io
import pickle
import sys
import threading
import zipfile
from array import array
from collections import defaultdict
from contextlib import suppress
from functools import partial
from itertools import count
from random import Random
from unittest.mock import patch

import pytest

import wal
from storage.test_growth import peak_bytes
from support.damage import flip_bit
from support.failing_store import FailingStore
from support.interrupts import interrupted_after
from support.logs import Disk, open_descriptors
from support.processes import in_child, refused_in_child
from support.storages import entries, snapshot_file
from support.unsynced import UNSYNCED
from wal import CommitState, SnapshotData, SnapshotMarker
from wal._core.snapshot_streams import PartReader
from wal._segments.format.checksum import extend
from wal._segments.format.protobuf import data_field, varint
from wal.stores import DirectoryStore

PART = 1000
DATA = Random(1).randbytes(5 * PART + 17)


@pytest.fixture(autouse=True)
def _small_parts(monkeypatch):
    monkeypatch.setattr("wal._core.snapshots.CHUNK_BYTES", PART)
    monkeypatch.setattr("wal._storage.remote.snapshots.PART_BYTES", PART)


def stream(storage, index, data=DATA, **options):
    with storage.write_snapshot(index, **options) as file:
        for start in range(0, len(data), 333):
            assert file.tell() == start
            file.write(data[start : start + 333])


@pytest.mark.one_quick_case
def test_a_streamed_snapshot_is_recovered(location):
    for index, size in enumerate([0, 1, PART - 5, PART, PART + 1, 2 * PART, len(DATA)], 1):
        expected = SnapshotData(index, DATA[:size], b"members" * (index % 3 * 100))
        with location()[0] as storage:
            storage.save(CommitState(index), entries(storage.last_index + 1, index + 1))
            stream(storage, index, expected.data, metadata=expected.metadata)
            storage.release(SnapshotMarker(index))
            storage.save_state(CommitState(index))
        for lazy in False, True:
            storage, recovered = location(lazy=lazy)
            with storage, recovered.snapshot.open() as file:
                assert file.read() == expected.data
                assert (recovered.snapshot, recovered.marker) == (expected, SnapshotMarker(index))
                assert recovered.entries == entries(index + 1, index + 1)


def test_a_streamed_file_has_the_bytes_that_go_writes(memory, monkeypatch):
    """The head is shorter or longer than expected, depending on the size and the checksum."""
    checksum_bytes = set()
    for index in range(1, 80):
        data = DATA * (1 + index % 2 * 3)
        payload = b"\x08" + varint(index) + b"\x12" + varint(len(data)) + data + data_field(2) + b"me"
        crc = varint(extend(0, payload))
        checksum_bytes.add(len(crc))
        for expected_bytes in 0, len(data), 1 << 30:
            with wal.Snapshotter(memory, fs=UNSYNCED)._write(index, b"me", expected_bytes) as file:
                file.write(data)
            assert snapshot_file(memory, index).read_bytes() == b"\x08%b\x12%b%b" % (crc, varint(len(payload)), payload)
    assert checksum_bytes >= {4, 5}


def test_the_files_serve_the_standard_library(location):
    state = {"numbers": array("d", range(1000)), "text": "ü" * 5000}

    def recover(load):
        storage, recovered = location(lazy=True)
        with storage, recovered.snapshot.open() as file:
            return load(file)

    with location()[0] as storage, storage.write_snapshot(1) as file:
        pickle.dump(state, file)
    assert recover(pickle.load) == state
    with location()[0] as storage, storage.write_snapshot(2) as file, io.TextIOWrapper(file, "utf-8") as text:
        text.write(state["text"])  # closes the file
    assert recover(lambda file: file.readline().decode()) == state["text"]
    with location()[0] as storage, storage.write_snapshot(3) as file, zipfile.ZipFile(file, "w") as archive:
        archive.writestr("data", DATA)
    assert recover(lambda file: zipfile.ZipFile(file).read("data")) == DATA  # seeks
    with location()[0] as storage, storage.write_snapshot(4) as file:
        assert file.write(state["numbers"]) == 8000
    assert recover(lambda file: file.read()) == state["numbers"].tobytes()
    with pytest.raises(ValueError, match="closed"):
        file.write(b"late")


def test_an_unloaded_snapshot_behaves_like_any_other(location):
    with location()[0] as storage:
        stream(storage, 1)
    expected = SnapshotData(1, DATA)
    for use in copy.copy, dataclasses.replace, dataclasses.astuple, hash, repr, pickle.dumps:
        assert use(location.recover(lazy=True).snapshot) == use(expected)
    memory = wal.MemoryStorage()
    memory.apply_snapshot(location.recover(lazy=True).snapshot)
    assert memory.snapshot.open().read() == memory.snapshot.data == DATA


def test_an_exception_in_the_block_leaves_nothing(location):
    with location()[0] as storage:
        storage.save(CommitState(2), entries(1, 2))
        before = location.stored()
        with pytest.raises(KeyboardInterrupt), storage.write_snapshot(2) as file:
            file.write(DATA)
            raise KeyboardInterrupt
        assert location.stored() == before
        stream(storage, 2)
    assert location.recover().snapshot == SnapshotData(2, DATA)


def test_a_failed_write_that_the_application_ignores_saves_nothing(path):
    fs = Disk()
    with wal.open_storage(path, fs=fs)[0] as storage:
        with pytest.raises(OSError, match="error"), storage.write_snapshot(1) as file:
            fs.fail("pwrite")
            with suppress(OSError):
                file.write(DATA)
            fs.faults.clear()
        assert not list(path.glob("*.snap*"))
        with pytest.raises(OSError, match="error"), storage.write_snapshot(1):
            fs.fail("rename", done=True)
        stream(storage, 1)  # the file has no marker, so it does not count


@pytest.mark.slow(everywhere=True)
def test_whichever_call_fails_the_snapshot_is_whole_or_absent(tmp_path):
    for number in count(1):
        path, fs, is_saved = tmp_path / str(number), Disk(), False
        with wal.open_storage(path, fs=fs)[0] as storage:
            storage.save(CommitState(1), entries(1, 2))
            fs.fail("any", number=number)
            with suppress(OSError, wal.WALFailedError):
                stream(storage, 1)
                is_saved = True
            is_done = bool(fs.faults)
            fs.faults.clear()
        storage, recovered = wal.open_storage(path, fs=UNSYNCED)
        storage.close()
        found = recovered.snapshot, recovered.entries
        assert found == (SnapshotData(1, DATA), entries(2, 2)) or (not is_saved and found == (None, entries(1, 2)))
        if is_done:
            break
    assert number > 20


def test_other_threads_continue_during_the_block(location):
    with location()[0] as storage:
        storage.save(CommitState(2), entries(1, 2))
        stream(storage, 1)

        def work():
            storage.save(CommitState(3), entries(3, 5))
            storage.truncate_after(4)
            storage.release(SnapshotMarker(1))

        with storage.write_snapshot(2) as file:
            file.write(DATA)
            thread = threading.Thread(target=work)
            thread.start()
            thread.join()
    recovered = location.recover()
    assert (recovered.snapshot, recovered.entries) == (SnapshotData(2, DATA), entries(3, 4))


def test_a_streamed_snapshot_does_not_replace_a_newer_one_that_ended_first(location):
    with location()[0] as storage, pytest.raises(wal.IndexOrderError), storage.write_snapshot(1):
        stream(storage, 2)
    assert location.recover().snapshot == SnapshotData(2, DATA)
    with location()[0] as storage, pytest.raises(wal.IndexOrderError), storage.write_snapshot(3):
        with interrupted_after(storage._saver, "commit"):
            storage.save_snap(SnapshotData(4))


def test_a_snapshot_is_validated_before_and_after_the_block(location):
    with location(replace=True)[0] as storage:
        storage.save(CommitState(3), entries(1, 4))
        for index, metadata in (0, b""), (4, b""), (2, "text"):
            with (
                pytest.raises((wal.IndexOrderError, wal.RecordTypeError)),
                storage.write_snapshot(index, metadata=metadata),
            ):
                pytest.fail("the block has run")
        with pytest.raises(wal.IndexOrderError, match="has snapshot 3"), storage.write_snapshot(2) as file:
            file.write(DATA)
            for save in lambda: stream(storage, 2), lambda: storage.save_snap(SnapshotData(1)):
                with pytest.raises(wal.IndexOrderError, match="being written") as caught:
                    save()
                assert caught.value.expected == 3
            storage.save_snap(SnapshotData(3, b"newer"))
        assert len(location.snapshots()) == 1
        for index in 0, 2:
            with pytest.raises(wal.IndexOrderError) as caught:
                stream(storage, index)
            assert caught.value.expected == 4
        with pytest.raises(wal.WALClosedError), storage.write_snapshot(9, state=CommitState(9)):
            storage.close()
    assert location.recover().snapshot == SnapshotData(3, b"newer")


def test_a_streamed_snapshot_from_a_leader_restarts_the_log(location):
    with location(replace=True)[0] as storage:
        storage.save(CommitState(1), entries(1, 4))
        stream(storage, 3, state=CommitState(3))
    recovered = location.recover()
    assert (recovered.snapshot, recovered.state, recovered.entries) == (SnapshotData(3, DATA), CommitState(3), [])


def test_a_fenced_writer_does_not_delete_the_same_snapshot_of_its_successor():
    store = FailingStore()
    old, _ = wal.open_storage(store)
    with pytest.raises(wal.FencedError), old.write_snapshot(1) as file:
        with wal.open_storage(store)[0] as new:
            stream(new, 1)
        file.write(DATA)
        old.save_state(CommitState(1))
    old.close()
    assert wal.open_reader(store).read_all().snapshot == SnapshotData(1, DATA)


def test_lazy_recovery_verifies_the_snapshot_and_falls_back(path):
    with wal.open_storage(path, fs=UNSYNCED)[0] as storage:
        storage.save(CommitState(2), entries(1, 2))
        stream(storage, 1)
        stream(storage, 2)
    flip_bit(snapshot_file(path, 2), 8 * 3 * PART)
    storage, recovered = wal.open_storage(path, fs=UNSYNCED, lazy=True)
    with storage:
        assert (recovered.snapshot.index, len(recovered.skipped), recovered.entries) == (1, 1, entries(2, 2))
    flip_bit(snapshot_file(path, 1), 8 * 3 * PART)
    with recovered.snapshot.open() as file, pytest.raises(wal.CorruptionError, match="changed since"):
        file.read()


def test_an_unloaded_snapshot_that_was_released_stays_readable_in_a_directory(location):
    with location()[0] as storage:
        stream(storage, 1)
    storage, recovered = location(lazy=True, retention=wal.Retention(1))
    with storage:
        stream(storage, 2)
        storage.release(SnapshotMarker(2))
        if location.is_remote:
            with pytest.raises(wal.SnapshotNotFoundError):
                len(recovered.snapshot.data)
            return
        with recovered.snapshot.open() as file:
            assert file.read() == DATA
    held = len(open_descriptors())
    assert (recovered.snapshot.data, len(location.snapshots())) == (DATA, 1)
    assert len(open_descriptors()) == held - 1


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("locate", [str, DirectoryStore])
def test_a_streamed_snapshot_is_never_in_memory(memory, locate, monkeypatch):
    monkeypatch.setattr("wal._core.snapshots.CHUNK_BYTES", 1 << 18)
    monkeypatch.setattr("wal._storage.remote.snapshots.PART_BYTES", 1 << 18)
    wal.open_storage(locate(memory))[0].close()  # imports

    def write_and_read():
        with wal.open_storage(locate(memory))[0] as storage, storage.write_snapshot(1) as file:
            for _ in range(200):
                file.write(bytes(100_000))
        with wal.open_storage(locate(memory), lazy=True)[0] as storage:
            storage.release(SnapshotMarker(1))
        storage, recovered = wal.open_storage(locate(memory), lazy=True)
        with storage, recovered.snapshot.open() as file:
            assert sum(map(len, iter(lambda: file.read(100_000), b""))) == 20_000_000

    assert peak_bytes(write_and_read) < 3_000_000


def test_no_write_of_a_snapshot_exceeds_a_chunk(path):
    """macOS refuses one of 2 GiB."""

    class Limited(Disk):
        def pwrite(self, fd, data, offset):
            assert len(data) <= PART
            return super().pwrite(fd, data, offset)

    snapshotter = wal.Snapshotter(path, fs=Limited())
    snapshotter.save(SnapshotData(1, DATA, DATA))
    assert snapshotter.read(1) == SnapshotData(1, DATA, DATA)


def test_every_store_streams_snapshots(any_backend):
    with wal.open_storage(any_backend())[0] as storage:
        with suppress(LookupError), storage.write_snapshot(1) as file:
            file.write(DATA[::-1])
            raise LookupError
        stream(storage, 1, metadata=b"members")
    storage, recovered = wal.open_storage(any_backend(), lazy=True)
    with storage, recovered.snapshot.open() as file:
        assert (file.read(), recovered.snapshot.metadata) == (DATA, b"members")


@pytest.mark.one_quick_case
@pytest.mark.posix("fork")
@pytest.mark.parametrize("is_remote", [False, True])
def test_a_forked_child_leaves_the_snapshot_of_its_parent_alone(memory, is_remote):
    place = (memory / "log").as_uri() if is_remote else memory / "log"
    with wal.open_storage(place)[0] as storage:
        storage.save(CommitState(1), entries(1, 1))
        with (block := storage.write_snapshot(1)) as file:
            file.write(DATA)
            in_child(lambda: block.__exit__(SystemExit, SystemExit(), None))
            assert in_child(lambda: block.__exit__(None, None, None)) == "WALClosedError"
            assert in_child(lambda: file.write(b"the parent would never see this")) == "WALClosedError"
    storage, recovered = wal.open_storage(place)
    with storage:
        assert recovered.snapshot == SnapshotData(1, DATA)


@pytest.mark.posix("fork")
def test_a_forked_child_does_not_wait_for_a_snapshot_of_another_thread(path):
    with wal.open_storage(path)[0] as storage, (block := storage.write_snapshot(1)):
        calls = [partial(method, SnapshotMarker(1)) for method in (storage.save_snap, storage.release)]
        calls += [partial(storage.reset, 1), partial(stream, storage, 2), partial(block.__exit__, None, None, None)]
        with patch.object(storage, "_snapshot_lock", None):  # that thread would hold it forever in the child
            assert refused_in_child(calls, storage.close)


def test_a_snapshot_that_is_too_large_for_len_can_be_read(path, monkeypatch):
    """On 32 bits, that is one of 2 GiB."""

    def check_snapshot(file, index):
        window = range(7, 7 + size)
        return window, range(0), partial(PartReader, path, lambda _: b"part", 4, defaultdict(int), window)

    size, snapshotter = sys.maxsize + 2, wal.Snapshotter(path, fs=UNSYNCED)
    snapshotter.save(wal.SnapshotData(1))
    monkeypatch.setattr("wal._core.snapshots.check_snapshot", check_snapshot)
    monkeypatch.setattr("wal._core.snapshot_streams.extend", lambda crc, part: 0)
    file = snapshotter._read(1, lazy=True)._open()
    assert (file.seek(-1, io.SEEK_END), len(file.read(4))) == (size - 1, 1)
    file.close()


class Text(io.TextIOWrapper):
    pass


@pytest.mark.parametrize("rows", [1, 3000])
@pytest.mark.parametrize(
    "wrap", [io.TextIOWrapper, Text, lambda file, encoding: io.TextIOWrapper(io.BufferedWriter(file), encoding)]
)
def test_text_in_a_wrapper_that_is_left_open_is_saved(location, wrap, rows):
    with location()[0] as storage, storage.write_snapshot(1) as file:
        text = wrap(file, "utf-8")
        text.writelines(["rów;"] * rows)
    storage, recovered = location()
    with storage:
        assert recovered.snapshot.data.decode() == "rów;" * rows


def test_text_in_a_wrapper_that_is_left_open_is_saved_in_asyncio(memory):
    async def main():
        storage, recovered = await wal.aio.open_storage(memory)
        async with storage, storage.write_snapshot(storage.last_index + 1) as file:
            text = io.TextIOWrapper(file.file, "utf-8")
            await asyncio.to_thread(text.write, "state")
        return recovered.snapshot

    assert [asyncio.run(main()) for _ in range(2)] == [None, SnapshotData(1, b"state")]


def test_a_snapshot_without_a_wrapper_does_not_search_all_objects_for_one(location):
    with patch("gc.get_referrers") as search, location()[0] as storage, storage.write_snapshot(1) as file:
        file.write(b"state")
    search.assert_not_called()


def test_the_error_for_text_shows_how_to_write_it(location):
    with location()[0] as storage, pytest.raises(TypeError, match=r"with io\.TextIOWrapper\(file"):
        with storage.write_snapshot(1) as file:
            file.write("text")


def test_a_write_of_something_other_than_bytes_is_refused_and_adds_nothing(location):
    with location()[0] as storage, storage.write_snapshot(1) as file:
        with pytest.raises(TypeError, match="bytes-like"):
            file.write(5)
        file.write(b"state")
    storage, recovered = location()
    with storage:
        assert recovered.snapshot == SnapshotData(1, b"state")


def test_a_seek_before_the_start_of_a_lazy_snapshot_is_refused(location):
    with location()[0] as storage, storage.write_snapshot(1) as file:
        file.write(DATA)
    storage, recovered = location(lazy=True)
    with storage, recovered.snapshot.open() as file:
        with pytest.raises(OSError, match="before the start"):
            file.seek(-len(DATA) - 1, io.SEEK_END)
        assert file.read() == DATA
