"""A salvage loses data, so whatever reports damage advises a backup first."""

import pytest

import wal
from support.commands import run
from support.logs import segments


@pytest.fixture
def damaged(path):
    with wal.open_storage(path)[0] as storage:
        for data in b"first", b"second", b"third":
            storage.save(None, [wal.Entry(wal.NEXT, data)])
    [segment] = segments(path)
    segment.write_bytes(segment.read_bytes().replace(b"second", b"secomd"))
    return path


@pytest.mark.parametrize("call", [wal.open_storage, wal.read_wal, wal.verify])
def test_an_error_advises_a_backup_before_a_salvage(damaged, call):
    with pytest.raises(wal.CorruptionError, match=r"restore a backup .*Otherwise.*: wal salvage"):
        call(damaged)


@pytest.mark.parametrize("command", [["verify"], ["dump"], ["repair"], ["repair", "--force", "--dry-run"]], ids=str)
def test_a_command_gives_that_advice_once(damaged, command):
    output = run(*command, damaged)[1]
    assert output.count("backup") == output.count("wal salvage") == 1
    assert output.index("backup") < output.index("wal salvage")


def test_a_salvage_tells_only_a_raft_node_to_rejoin(damaged, memory):
    assert "If this is a Raft node, rejoin" in run("salvage", damaged, memory / "new")[1]
