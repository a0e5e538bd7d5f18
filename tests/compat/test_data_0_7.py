"""Marks of what was synced, clock jumps, and the replica of an erased log, as 0.7 wrote them, open whole."""

import os
import shutil
from pathlib import Path

import pytest

import wal
from compat.released import working_in, written_since
from compat.test_data_0_2 import REGISTRY, Delete, Vote, url
from compat.test_data_0_4 import both_places, place
from compat.test_data_0_6 import check_empty


@pytest.fixture(autouse=True, scope="module", params=written_since("0.7"))
def _samples(request):
    """The samples are unpacked once. Tests that share one work on copies."""
    with working_in(f"{request.param}/logs.tar.xz", "format8"):
        yield


# High-water marks, of a WAL ("entries") and of a value log ("values"). Saves 1 to 20 are synced, and 21 to 30 only if
# the log was closed.

both_kinds = pytest.mark.parametrize("kind", ["entries", "values"])


def data(number):
    return b"<save %d>" % number


def open_log(path, kind):
    return wal.open(path) if kind == "values" else wal.read_wal(path).wal


def copy_cut_inside_save(sample, number):
    path = shutil.copytree(sample, f"{sample}-{number}")
    [segment] = Path(path).glob("*.wal")
    os.truncate(segment, segment.read_bytes().index(data(number)))
    return path


def check_saves(path, kind, last):
    with open_log(path, kind) as log:
        if kind == "values":
            found = [value for _, value in log]
            assert log.append(b"next") == last + 1
        else:
            found = [entry.data for entry in log.entries()]
            assert log.save(None, [wal.Entry(wal.NEXT)]) == range(last + 1, last + 2)
    assert found == [data(number) for number in range(1, last + 1)]
    wal.verify(path)


@both_kinds
@pytest.mark.parametrize("ending", ["closed", "killed"])
def test_whole_log(ending, kind):
    check_saves(shutil.copytree(f"{ending}-{kind}", f"{ending}-{kind}-whole"), kind, 30)


@both_kinds
@pytest.mark.parametrize(("ending", "number"), [("closed", 25), ("killed", 20)])
def test_a_synced_save_that_is_missing_is_a_loss(ending, number, kind):
    with pytest.raises(wal.CorruptionError, match="was acknowledged"):
        open_log(copy_cut_inside_save(f"{ending}-{kind}", number), kind)


@both_kinds
def test_unsynced_saves_that_are_missing_are_no_loss(kind):
    check_saves(copy_cut_inside_save(f"killed-{kind}", 21), kind, 20)


@both_kinds
def test_a_writer_that_found_its_segment_cut_has_recorded_the_loss(kind):
    with pytest.raises(wal.CorruptionError, match="was acknowledged"):
        open_log(f"cut-{kind}", kind)
    wal.repair(f"cut-{kind}", force=True)
    check_saves(f"cut-{kind}", kind, 10)


# A device that booted with a date 50 years ago. That jump must not count towards the age of a value.


@both_places
def test_clock_jump(kind):
    for _ in range(2):
        with wal.open(place("jump", kind), keep=wal.Keep(seconds=40 * 365 * 86_400)) as log:
            assert list(log) == [(1, b"before"), (2, b"after")]


# The replica of an erased log. It has a base without a new save, and then a point that only lets older ones expire.


def test_replica_of_an_erased_log():
    wal.restore(url("replica"), "first")
    check_empty("first", 20, 51)
    with pytest.raises(wal.CompactedError):
        wal.restore(url("replica"), "erased", to_index=10, registry=REGISTRY)

    storage, _ = wal.open_storage("local-replicated", registry=REGISTRY)
    with storage, wal.Replicator("local-replicated", url("replica")):
        storage.save(Vote(51, 2), [Delete(51, "key")])
    wal.restore(url("replica"), "second")
    storage, found = wal.open_storage("second", registry=REGISTRY)
    storage.close()
    assert (found.state, found.entries) == (Vote(51, 2), [Delete(51, "key")])
