"""
Going back to 3.0 with a hard state that has no ``committed`` is right or loud.

These tests run the source of that release, which they take from the git history.
"""

import json

import pytest

import wal
from compat.released import old_release
from support.positions import VERSIONS, recover, registry, rows, snapshot

pytestmark = pytest.mark.slow

COMMIT = "06a863ca"

PROGRAM = """
import json, sys
import wal
from support import positions

assert wal.__version__.startswith("3.0")

def turn(location, name):
    cls = getattr(positions, name)
    try:
        storage, found = wal.open_storage(location, registry=positions.registry(cls))
    except wal.WALError as error:
        return type(error).__name__
    with storage:
        storage.save(None, positions.rows(storage.last_index + 1, storage.last_index + 1))
        try:
            storage.save_state(cls(line=99))
        except wal.IndexOrderError:
            return [found.snapshot.index, found.state.line, [entry.index for entry in found.entries]]

print(json.dumps([turn(*each) for each in json.loads(sys.argv[1])]))
"""


@pytest.fixture(scope="module")
def old_turns(tmp_path_factory):
    """In 3.0: recover each storage, save an entry, and try a hard state that would void the snapshot."""
    run = old_release(COMMIT, tmp_path_factory.mktemp("release"))
    return lambda logs: json.loads(run(PROGRAM, json.dumps(logs)))


@pytest.mark.parametrize("in_store", [False, True], ids=["directory", "store"])
@pytest.mark.parametrize("ending", ["snapshot", "entry", "idle"])
def test_the_old_release_recovers_the_same_and_cannot_void_the_snapshot(memory, old_turns, in_store, ending):
    logs, expected = [], []
    for plain, committing in VERSIONS.values():
        for old in plain, committing:
            path = memory / old.__name__
            location, options = (path.as_uri(), {}) if in_store else (str(path), {"segment_bytes": 4096, "sync": False})
            with wal.open_storage(location, registry=registry(plain), retention=wal.Retention(1), **options)[0] as log:
                for index in 1, 2, 3:
                    log.save(plain(line=index), rows(index, index))
                    log.save_snap(snapshot(index))
                if ending == "entry":
                    log.save(plain(line=4), rows(4, 4))
                for line in range(200 if ending == "idle" and not in_store else 0):
                    log.save_state(plain(line=line))
                log.release(snapshot(3))
            logs.append([location, old.__name__])
            expected.append((plain, old, log.state.line, log.last_index))

    for (location, _), found, (plain, old, line, last) in zip(logs, old_turns(logs), expected, strict=True):
        if old is VERSIONS["Struct"][0]:  # 3.0 accepts no Struct without the field
            assert found == "RecordTypeError"
        else:
            assert found == [3, line, [*range(4, last + 1)]]
            assert recover(location, plain) == (snapshot(3), plain(line=line), rows(4, last + 1))
