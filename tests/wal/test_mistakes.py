"""Common mistakes get a message that names the remedy."""

from dataclasses import dataclass

import pytest

import wal


@dataclass
class Put(wal.JSONRecord, wal.LogEntry):
    index: int


def test_a_forgotten_registry(path):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Put)) as log:
        log.save_entry([Put(1)])
    with pytest.raises(wal.RecordDecodeError, match="Pass the registry"):
        wal.read_wal(path)


@pytest.mark.parametrize("call", [wal.WAL.create, wal.read_wal, wal.open_storage])
def test_a_class_in_place_of_a_registry(path, call):
    with pytest.raises(TypeError, match=r"must be a wal\.RecordRegistry"):
        call(path, registry=Put)
    assert not path.exists()


def test_appending_at_last_index_while_a_save_is_in_progress(path):
    with wal.WAL.create(path) as log:
        log.submit(None, [wal.Entry(log.last_index + 1, b"first")])
        with pytest.warns(RuntimeWarning, match="save in progress") as caught:
            log.save(None, [wal.Entry(log.last_index + 1, b"second")])
        assert (caught[0].filename, log.entry(1).data) == (__file__, b"second")
