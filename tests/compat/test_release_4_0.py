"""
The changelog's steps that are taken with 4.0: for a log whose snapshot it has lost, and for going back.

These tests run the source of that release, which they take from the git history.
"""

import pytest

import wal
from compat.classes_4_0 import Forbidding, Keeping, Position, open_shop
from compat.released import old_release, tree
from support.positions import recover, registry, rows, snapshot

pytestmark = pytest.mark.slow

COMMIT = "a2762b7e"

IMPORTS = """
import sys
import wal
from compat.classes_4_0 import *
from support.positions import recover, registry, rows, snapshot
"""

CONTINUE_WITHOUT_THE_SNAPSHOT = """
with wal.open_storage(sys.argv[1])[0] as storage:
    storage.save_snap(snapshot(5), wal.CommitState(5))
with wal.open_storage(sys.argv[1], registry=registry(Position))[0] as storage:
    assert storage.last_index == 0
    storage.save(Position(1), rows(1, int(sys.argv[2])))
"""

TAKE_A_SNAPSHOT = """
with wal.open_storage(sys.argv[1], registry=registry(Position))[0] as storage:
    storage.save_snap(wal.SnapshotData(storage.last_index, b"new"))
"""

UPGRADE_THE_SHOP = """
def upgrade(old):
    old.pop("__droppable__", None)
    return old

with open_shop(sys.argv[1], globals()[sys.argv[2]], version=1, upgrades={0: upgrade}, keep_events=False) as machine:
    print(machine.state.model_dump_json())
"""


@pytest.fixture(scope="module")
def in_4_0(tmp_path_factory):
    run = old_release(COMMIT, tmp_path_factory.mktemp("release"))
    return lambda program, *arguments: run(IMPORTS + program, *map(str, arguments)).strip()


@pytest.mark.parametrize("last", [3, 8], ids=["before that snapshot", "past it"])
def test_a_log_that_went_on_without_its_snapshot_opens_after_a_new_one(memory, in_4_0, last):
    in_4_0(CONTINUE_WITHOUT_THE_SNAPSHOT, memory, last)
    before = {path: data for path, data in tree(memory).items() if path.suffix in (".wal", ".snap")}
    with pytest.raises(wal.SnapshotNotFoundError):
        recover(memory, Position)
    assert before.items() <= tree(memory).items()

    in_4_0(TAKE_A_SNAPSHOT, memory)
    for index in range(last + 1, 11):
        with wal.open_storage(memory, registry=registry(Position))[0] as storage:
            storage.save(Position(index), rows(index, index))
        assert recover(memory, Position) == (wal.SnapshotData(last, b"new"), Position(index), rows(last + 1, index))


def test_one_entry_keeps_a_snapshot_that_ended_the_log(memory, in_4_0):
    with wal.open_storage(memory)[0] as storage:
        storage.save_snap(snapshot(5), wal.CommitState(5))
    with wal.open_storage(memory, registry=registry(Position))[0] as storage:
        storage.save(None, rows(6, 6))
    assert in_4_0("print(recover(sys.argv[1], Position))", memory) == str((snapshot(5), Position(5), rows(6, 6)))


@pytest.mark.parametrize("cls", [Forbidding, Keeping])
def test_an_upgrade_drops_the_list_of_classes(memory, in_4_0, cls):
    with open_shop(memory, cls, keep_events=False) as machine:
        machine.update(5)
        machine.snapshot()
    assert in_4_0(UPGRADE_THE_SHOP, memory, cls.__name__) == '{"outbox":[{"dollars":5}]}'
