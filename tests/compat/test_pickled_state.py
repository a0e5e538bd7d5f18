"""A stored snapshot of ``wal.Pickle`` loads on every version of Python, but only for a program that asks for it."""

import json
import pickle
from pathlib import Path

import pytest

import wal
from support import pickled_sample
from support.archives import extract
from support.commands import run
from support.machines import nothing
from support.shops import Shops, order


@pytest.fixture
def sample(tmp_path):
    extract(Path(__file__).parent / "data" / "pickled-state.tar.xz", tmp_path)
    return tmp_path / "book"


def test_a_snapshot_from_python_3_11_loads_without_a_warning(sample, recwarn):
    with pickled_sample.open_book(sample, nothing) as machine:
        book = machine.state
    assert [each.lot.size for each in book.newest[pickled_sample.Side.BUY] if each.book is book] == [2, 3]
    with pickled_sample.open_book(sample) as machine:
        machine.update(4)
        machine.verify(rebuild=True)
    assert not recwarn


def test_the_bytes_are_those_that_the_manual_describes(sample):
    stored = wal.Snapshotter(sample).load().data
    for data in stored, wal.Pickle().encode(pickle.loads(stored)):
        assert data.startswith(b"\x80\x05") and data.endswith(b"wal1")
        start = -8 - int.from_bytes(data[-8:-4], "big")
        assert len(pickle.loads(data[:start]).orders) == 3
        assert json.loads(data[start:-8])["support.pickled_sample:Price"] == ["list", ["amount"]]


class Counted:
    loads = 0

    def __getstate__(self):
        return True

    def __setstate__(self, state):
        Counted.loads += 1


@pytest.mark.parametrize("kind", ["records", "values"])
@pytest.mark.slow(everywhere=True)
def test_a_default_machine_the_commands_and_the_backups_never_unpickle(kind, tmp_path):
    local_shops = Shops("blocking", kind, "directory", tmp_path / "log")
    path, replica = local_shops.location, (tmp_path / "replica").as_uri()
    with local_shops(lambda state, _: state.append(Counted()), [], state_codec=wal.Pickle()) as machine:
        machine.update(order())
        machine.snapshot()
    loads = Counted.loads
    for options in {}, {"version": 1, "upgrades": {0: list}}:
        with pytest.raises(wal.RecordTypeError):
            local_shops(nothing, [], **options)
    with wal.Replicator(path, replica) as replicator:
        replicator.sync()
    for command in "ls", "dump", "verify", "repair":
        assert run(command, path)[0] == 0
    for command, source in ("copy", path), ("salvage", path), ("restore", replica):
        assert run(command, source, tmp_path / command)[0] == 0
    assert Counted.loads == loads
    wal.Pickle().decode(wal.Snapshotter(tmp_path / "restore").load().data)
    assert Counted.loads == loads + 1
