"""Creating and opening a log: all or nothing, and what was there before is left alone."""

from __future__ import annotations

import errno
import gc
import os
import shutil
import stat
import warnings
from collections.abc import Callable
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Self

import pytest

import wal
from support.damage import overwrite
from support.formats import BOTH_FORMATS
from support.frames import FIRST_HEAD, SNAPSHOT, STATE, frames, segment, varint
from support.interrupts import Interrupt
from support.logs import SMALL, Disk, indexes, read, segments, tree, untouched
from support.processes import in_child
from support.unsynced import UNSYNCED
from wal import CommitState, Entry, SnapshotMarker

pytestmark = BOTH_FORMATS
slow = partial(pytest.param, marks=pytest.mark.slow(everywhere=True))
RARE_ERRORS = errno.EAGAIN, errno.ENOENT, KeyboardInterrupt(), MemoryError()

FIRST = "0000000000000000-0000000000000000.wal"


@pytest.fixture
def path(memory: Path) -> Path:
    return memory / "wal"


def create(path: Path, segments: int = 1) -> None:
    """Create a log with entry 1 in the first segment, entry 2 in the second, and so on. All are committed."""
    with wal.WAL.create(path, b"node", segment_bytes=SMALL, fs=UNSYNCED) as log:
        for index in range(1, segments + 1):
            log.save(CommitState(index), [Entry(index, b"x" if index == segments else bytes(SMALL))])


def tear(path: Path) -> int:
    """Leave half a save after the end of a log, as a crash does. Return where it starts."""
    last = segments(path)[-1]
    end = frames(last)[-1].end
    last.write_bytes(last.read_bytes()[:end].ljust(end + 5000, b"\0"))
    overwrite(last, end, b"\x30\0\0\0\0\0\0\x38" + b"\x55" * 20)
    return end


# ------------------------------------------------------------------------------------------------------ create


def test_a_new_log_is_empty_and_ready(memory: Path) -> None:
    """Missing directories are created."""
    path = memory / "a" / "b" / "wal"
    with wal.WAL.create(path, b"node") as log:
        assert wal.exists(path)
        assert read(path) == (b"node", CommitState(0), [], None)
        log.save(CommitState(1), [Entry(1, b"a")])
    assert read(path) == (b"node", CommitState(1), [Entry(1, b"a")], None)


def test_other_files_are_left_alone(path: Path) -> None:
    """Also if their names look like ours, and if a directory has the name of a temporary file."""
    others = [
        "0.tmp",
        "wal.tmp",
        "0-0.wal.tmp",
        f"{9:016x}-{9:016x}.wal.TMP",
        "notes.txt",
        f"archive/{FIRST}",
        "a.broken",
    ]
    for name in [*others, "0000000000000001-0000000000000002.wal.tmp/precious"]:
        (path / name).parent.mkdir(exist_ok=True, parents=True)
        (path / name).write_bytes(b"mine")
    before = tree(path)
    create(path)
    wal.WAL.open(path).close()
    assert tree(path).items() >= before.items()
    assert len(tree(path)) == len(before) + 2  # the segment, and the live numbers


def test_temporary_files_of_a_killed_writer_are_removed(path: Path) -> None:
    names = [f"{FIRST}.tmp", "0000000000000007-000000000000002a.wal.tmp"]
    for prepare in (create, lambda path: wal.WAL.open(path).close()):
        path.mkdir(exist_ok=True)
        for name in names:
            (path / name).write_bytes(b"\xff" * 9000)
        prepare(path)
        assert [file.name for file in path.glob("*.wal*")] == [FIRST]


def test_a_temporary_file_that_appears_later_is_not_overwritten(path: Path) -> None:
    stranger = path / "0000000000000001-0000000000000002.wal.tmp"
    with wal.WAL.create(path, segment_bytes=SMALL) as log:
        log.save_entry([Entry(1, bytes(SMALL))])
        stranger.write_bytes(b"\xff" * 9000)
        with pytest.raises(wal.WALFailedError):
            log.save_entry([Entry(2)])
    assert stranger.read_bytes() == b"\xff" * 9000
    assert indexes(path) == [1]


def test_an_existing_log_is_not_replaced(path: Path) -> None:
    """Whatever is left of it. The error names calls that work."""
    for names in ([FIRST], ["0000000000000003-0000000000000015.wal"]):
        path.mkdir()
        for name in names:
            (path / name).write_bytes(b"whatever")
        before = untouched(path)
        with pytest.raises(wal.WALExistsError, match=r"Open it with WAL\.open or read_wal") as caught:
            wal.WAL.create(path)
        assert isinstance(caught.value, FileExistsError)
        assert untouched(path) == before
        shutil.rmtree(path)
    create(path)
    with pytest.raises(wal.WALExistsError):
        wal.WAL.create(path)
    with wal.WAL.open(path) as log:
        log.save_entry([Entry(2)])
    assert indexes(path) == [1, 2]


def test_a_file_in_the_place_of_a_directory_is_kept(memory: Path) -> None:
    (memory / "data").write_bytes(b"precious")
    for call in (wal.WAL.create, wal.WAL.open):
        for path in (memory / "data", memory / "data" / "wal"):
            with pytest.raises((NotADirectoryError, wal.WALNotFoundError)):
                call(path)
    assert tree(memory) == {"data": b"precious"}


class NotEmpty(SnapshotMarker):
    """A class whose marker of nothing covers something."""

    __slots__ = ()

    @classmethod
    def empty(cls) -> Self:
        return cls(7)


def test_bad_options_are_rejected_before_anything_is_created(memory: Path) -> None:
    fs = Disk()
    cases: list[tuple[dict[str, Any], type[Exception]]] = [
        ({"segment_bytes": SMALL - 1}, ValueError),
        ({"segment_bytes": "4096"}, TypeError),
        ({"max_record_bytes": 0}, ValueError),
        ({"max_record_bytes": 1 << 30}, ValueError),
        ({"no_such_option": 1}, TypeError),
        ({"observer": wal.Observer}, TypeError),
        ({"metadata": "node"}, wal.RecordTypeError),
        ({"metadata": bytes(10_000_001)}, wal.EntryTooLargeError),
        ({"metadata": b"1234", "max_record_bytes": 3}, wal.EntryTooLargeError),
        ({"registry": wal.RecordRegistry(snapshot=NotEmpty)}, wal.RecordTypeError),
        ({"unknown": 1}, TypeError),
    ]
    for options, error in cases:
        with pytest.raises(error):
            wal.WAL.create(memory / "a" / "wal", fs=fs, **options)
    assert fs.trace == []
    assert tree(memory) == {}


@pytest.mark.posix("file modes")
def test_new_files_are_private(memory: Path) -> None:
    before = os.umask(0)
    try:
        (memory / "mine").mkdir(mode=0o755)
        for path in (memory / "a" / "wal", memory / "mine"):
            create(path, segments=2)
    finally:
        os.umask(before)
    modes = {path: stat.S_IMODE(path.stat().st_mode) for path in memory.rglob("*")}
    assert modes.pop(memory / "mine") == 0o755
    assert all(mode == (0o700 if path.is_dir() else 0o600) for path, mode in modes.items())


# Reported in https://github.com/etcd-io/etcd/issues/6368: A new segment vanished in a power cut.
def test_every_new_name_is_synced_in_order(memory: Path) -> None:
    path, fs = memory / "a" / "wal", Disk()
    with wal.WAL.create(path, fs=fs):
        calls = fs.of("mkdir", "fsync", "fdatasync", "pwrite", "rename", "lock_directory", "lock")
    temporary = str(path / f"{FIRST}.tmp")
    assert calls == [
        ("mkdir", str(path.parent)),
        ("fsync", str(memory)),
        ("mkdir", str(path)),
        ("fsync", str(path.parent)),
        ("lock_directory", str(path)),
        ("fsync", str(path.parent)),
        ("lock", temporary),
        ("pwrite", temporary),
        ("fsync", temporary),
        ("rename", temporary),
        ("fsync", str(path)),
    ]


# -------------------------------------------------------------------------------------- create, with failures


def nothing(path: Path) -> None:
    """The directory and its parent are missing."""


def other_files(path: Path) -> None:
    path.mkdir(parents=True)
    (path / "0.tmp").write_bytes(b"mine")
    (path / f"{FIRST}.tmp").write_bytes(b"left by a killed writer")


@pytest.mark.parametrize("error", [errno.EIO, *map(slow, RARE_ERRORS)], ids=repr)
@pytest.mark.parametrize("scene", [nothing, slow(other_files)])
def test_a_create_that_fails_at_any_call_leaves_nothing(
    memory: Path, scene: Callable[[Path], None], error: int | BaseException
) -> None:
    for number in count(1):
        root = memory / str(number)
        path = root / "a" / "wal"
        root.mkdir()
        scene(path)
        before, fs = tree(root), Disk()
        fs.fail("any", number=number, error=error)
        try:
            log = wal.WAL.create(path, b"first", fs=fs)
        except (OSError, KeyboardInterrupt, MemoryError) as refused:
            if isinstance(refused, wal.WALLockedError):
                before |= {"a": None, "a/wal": None}  # the directory is in use
                (path / f"{FIRST}.tmp").unlink(missing_ok=True)
            assert not fs.open_descriptors
            assert tree(root).items() <= before.items()
            assert set(before) - set(tree(root)) <= {f"a/wal/{FIRST}.tmp"}
            with wal.WAL.create(path, b"second", fs=UNSYNCED) as log:
                log.save_entry([Entry(1)])
            assert read(path).metadata == b"second"
        else:
            has_succeeded = bool(fs.faults)
            fs.faults.clear()
            log.close()
            assert read(path).metadata == b"first"
            if has_succeeded:
                assert number > 15
                return


def test_on_a_disk_that_stays_broken_there_is_no_half_log(memory: Path) -> None:
    for number in count(1):
        path, fs = memory / str(number) / "wal", Disk()
        fs.fail("any", number=number, error=errno.EIO, persistent=True)
        try:
            wal.WAL.create(path, b"first", fs=fs).close()
        except OSError:
            assert not fs.open_descriptors
            if wal.exists(path):
                assert read(path) == (b"first", CommitState(0), [], None)
            else:
                wal.WAL.create(path, b"second", fs=UNSYNCED).close()
        if len(fs.trace) < number:
            return


@pytest.mark.filterwarnings("ignore:.*was not closed:ResourceWarning")
@pytest.mark.slow
def test_an_interrupted_create_leaves_no_half_log(memory: Path) -> None:
    """Ctrl-C at each place. There is no log, or at the very end an empty one, and no lock."""
    for number in count(1):
        path = memory / str(number) / "wal"
        try:
            with Interrupt(number) as interrupt:
                log = wal.WAL.create(path, b"first", fs=Disk())
        except KeyboardInterrupt:
            gc.collect(1)  # the log that nobody was given
            if wal.exists(path):
                log, *contents = wal.read_wal(path, fs=UNSYNCED)
                assert contents == [b"first", CommitState(0), []]
            else:
                log = wal.WAL.create(path, b"second", fs=UNSYNCED)
        log.close()
        if interrupt.missed:
            assert number > 50
            break
    gc.collect()


def test_a_log_is_made_only_by_create_and_open(path: Path) -> None:
    with pytest.raises(TypeError, match=r"use WAL\.create"):
        wal.WAL(path)  # type: ignore[arg-type]


def test_a_failed_create_does_not_warn_of_an_unclosed_log(path: Path) -> None:
    gc.collect()
    with warnings.catch_warnings(record=True) as warned:
        warnings.simplefilter("always")
        for call in ("pwrite", "rename"):
            fs = Disk()
            fs.fail(call)
            with pytest.raises(OSError):
                wal.WAL.create(path, fs=fs)
            gc.collect()
    assert not warned


class Killed(Disk):
    """Ends the process at the n-th call, before it takes place."""

    def __init__(self, number: int) -> None:
        super().__init__()
        self.number = number

    def _run(self, name: str, call: Callable[..., Any], *args: Any) -> Any:
        if len(self.trace) + 1 == self.number:
            os._exit(9)
        return super()._run(name, call, *args)


# Reported in https://github.com/etcd-io/etcd/issues/5270: A kill left an empty first segment, and the restart panicked.
@pytest.mark.posix("fork")
@pytest.mark.proof
def test_a_create_killed_at_any_call_is_no_obstacle(memory: Path) -> None:
    outcomes = set()
    for number in count(1):
        path = memory / str(number) / "wal"
        killed = in_child(partial(wal.WAL.create, path, b"node", fs=Killed(number))) == ""
        outcomes.add((killed, wal.exists(path)))
        if not wal.exists(path):
            create(path)
        with wal.WAL.open(path, fs=UNSYNCED) as log:
            log.save_entry([Entry(log.last_index + 1)])
        assert [file.name for file in path.glob("*.wal*")] == [FIRST]
        if not killed:
            break
    assert outcomes == {(True, False), (True, True), (False, True)}


@pytest.mark.slow(everywhere=True)
@pytest.mark.posix("fork")
def test_a_rotation_killed_at_any_call_loses_nothing(memory: Path) -> None:
    def save_and_die(path: Path, number: int) -> None:
        fs = Killed(0)
        log = wal.WAL.open(path, segment_bytes=SMALL, fs=fs)
        fs.number = len(fs.trace) + number
        log.save(CommitState(2), [Entry(2)])

    for number in count(1):
        path = memory / str(number)
        with wal.WAL.create(path, segment_bytes=SMALL, fs=UNSYNCED) as log:
            log.save(CommitState(1), [Entry(1, bytes(SMALL))])
        killed = in_child(partial(save_and_die, path, number)) == ""
        with wal.WAL.open(path, segment_bytes=SMALL, fs=UNSYNCED) as log:
            last = log.last_index
            assert last in (1, 2)
            assert log.state == CommitState(last)
            log.save_entry([Entry(last + 1)])
        assert indexes(path) == list(range(1, last + 2))
        assert not list(path.glob("*.tmp"))
        if not killed:
            assert number > 8
            break


# -------------------------------------------------------------------------------------------------------- open


@pytest.mark.parametrize("call", [wal.WAL.open, wal.read_wal, wal.WALReader, wal.verify], ids=lambda f: f.__name__)
def test_a_directory_without_a_log_is_not_found(memory: Path, call: Callable[[Path], object]) -> None:
    (memory / "other").mkdir()
    (memory / "other" / "notes.txt").write_bytes(b"mine")
    (memory / "other" / f"{FIRST}.tmp").write_bytes(b"half")
    before = tree(memory)
    for name in ("missing", "missing/too", "other"):
        with pytest.raises(wal.WALNotFoundError) as caught:
            call(memory / name)
        assert isinstance(caught.value, FileNotFoundError)
    assert tree(memory) == before


def test_a_missing_segment_is_an_error(path: Path) -> None:
    create(path, segments=5)
    fs = Disk()
    for lost in (1, 3):
        segment = segments(path)[lost]
        segment.rename(path / "lost")
        before = untouched(path)
        with pytest.raises(wal.CorruptionError, match="missing"):
            wal.WAL.open(path, fs=fs)
        assert not fs.open_descriptors
        assert untouched(path) == before
        (path / "lost").rename(segment)


def test_an_unknown_snapshot_is_not_found_and_nothing_is_changed(path: Path) -> None:
    create(path, segments=3)
    tear(path)
    before, fs = untouched(path), Disk()
    for index in (2, 4, 999, 2**64 - 1):
        with pytest.raises(wal.SnapshotNotFoundError) as caught:
            wal.read_wal(path, SnapshotMarker(index), fs=fs)
        assert caught.value.index == index
    assert not fs.open_descriptors
    assert untouched(path) == before


def test_opening_truncates_a_torn_write_and_keeps_it(path: Path) -> None:
    create(path)
    end = tear(path)
    log, _, _, found = wal.read_wal(path)
    with log:
        assert found == [Entry(1, b"x")]
        assert log.repaired is not None
        assert (log.repaired.offset, log.repaired.bytes_cut) == (end, 28)
        assert log.repaired.backup is not None
        assert log.repaired.backup.read_bytes()[8:] == b"\x55" * 20
        log.save_entry([Entry(2)])
    assert indexes(path) == [1, 2]


def test_everything_is_synced_before_a_log_can_be_used(path: Path) -> None:
    """A killed process may have left saves that are only in memory."""
    create(path, segments=3)
    tear(path)
    fs = Disk()
    with wal.WAL.open(path, fs=fs):
        syncs = fs.of("fsync", "fdatasync")
        assert ("fsync", str(path)) in syncs
        assert syncs[-1][1] == str(segments(path)[-1])
        writes = [place for place, (name, _) in enumerate(fs.calls) if name in ("pwrite", "truncate")]
        assert max(writes) < max(place for place, call in enumerate(fs.calls) if call == syncs[-1])


def test_a_log_with_many_segments_opens(path: Path) -> None:
    create(path, segments=300)
    with wal.WAL.open(path, fs=UNSYNCED) as log:
        assert log.last_index == 300


def test_a_segment_keeps_growing_if_the_next_one_could_have_no_name(path: Path) -> None:
    """Only other programs write a marker with the greatest index that there is. This one is uncommitted."""
    path.mkdir()
    greatest = b"\x08" + varint(2**64 - 1)
    (path / FIRST).write_bytes(segment([FIRST_HEAD], [[(STATE, CommitState().marshal())], [(SNAPSHOT, greatest)]]))
    with wal.WAL.open(path, segment_bytes=SMALL, fs=UNSYNCED, replace=True) as log:
        log.save_entry([Entry(1, bytes(SMALL))])
        log.save_entry([Entry(1, b"instead")])
        log.save_state(CommitState(1))
    assert [file.name for file in segments(path)] == [FIRST]
    assert read(path).entries == [Entry(1, b"instead")]
