"""Logs with the file ``is-a-copy``. ``data/3.0/make.py`` describes them."""

from pathlib import Path

import pytest

import wal
from compat.released import import_script, working_in, written_since

samples = import_script("3.0/make.py")


@pytest.fixture(autouse=True, params=written_since("3.0"))
def _samples(request):
    with working_in(f"{request.param}/logs.tar.xz", "copies"):
        yield


@pytest.mark.parametrize("name", ["restored", "copied"])
def test_a_copy_opens_and_leaves_the_replica_alone_until_its_mark_is_deleted(name):
    samples.replicate("original", store := wal.stores.MemoryStore("backup"))
    with wal.open(name) as log:
        assert [value for _, value in log] == samples.VALUES
        log.append(b"third")
    with pytest.raises(wal.WALExistsError, match="this log is a copy"):
        samples.replicate(name, store)

    Path(name, "is-a-copy").unlink()
    samples.replicate(name, store)
    wal.restore(store, "check")
    with wal.open("check", "r") as log:
        assert [value for _, value in log] == [*samples.VALUES, b"third"]
