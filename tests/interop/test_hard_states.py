"""etcd's package and this library agree on the valid snapshots of a hard state without ``committed``, or Go refuses."""

from dataclasses import dataclass

import pytest

import wal
from interop.gowal import GoError
from support.logs import tree
from support.positions import Committing, Position
from wal.etcd import Entry, HardState, Snapshot

pytestmark = pytest.mark.slow(everywhere=True)

ENTRIES = [Entry(term=1, index=index, data=b"row") for index in range(1, 5)]
FIRST, SECOND = Snapshot(index=1, term=1), Snapshot(index=3, term=1)


@dataclass
class Term(wal.HardState):
    """etcd's message, without its commit index."""

    term: int = 0

    def marshal(self):
        return HardState(term=self.term).marshal()

    @classmethod
    def unmarshal(cls, data):
        return cls(HardState.unmarshal(data).term)


def registry(state):
    return wal.RecordRegistry(entry=Entry, state=state, snapshot=Snapshot)


@pytest.mark.parametrize("save_marks", [True, False])
@pytest.mark.parametrize(
    "states",
    [[Position(1), Position(3)], [Position(1), Committing(3, 3)], [Committing(1, 1), Position(3)]],
    ids=["never", "gains", "loses"],
)
def test_go_refuses_a_json_state_and_finds_its_frames_intact(go, path, states, save_marks):
    for state, entries, marker in zip(states, [ENTRIES[:1], ENTRIES[1:]], [FIRST, SECOND], strict=True):
        with wal.read_wal(path, registry=registry(type(state)), create=True, save_marks=save_marks).wal as log:
            log.save(state, entries)
            log.save_snap(marker)
    before = tree(path)
    for call in go.valid_snapshots, go.read, lambda path: go.read(path, SECOND):
        with pytest.raises(GoError, match="unmarshal should never fail"):
            call(path)
    assert go.repair(path)
    assert tree(path) == before
    for cls in Position, Committing:
        assert wal.valid_snapshots(path, registry=registry(cls)) == [Snapshot(), FIRST, SECOND]


def test_a_state_in_etcds_format_takes_snapshots_once_it_gains_committed(go, path):
    with wal.WAL.create(path, registry=registry(Term)) as log:
        log.save(Term(1), ENTRIES)
        with pytest.raises(wal.IndexOrderError, match="named committed"):
            log.save_snap(FIRST)  # Go would ignore it
    with wal.WAL.open(path, registry=registry(HardState)) as log:
        log.save_state(HardState(term=1, commit=3))
        log.save_snap(SECOND)
    assert go.valid_snapshots(path) == wal.valid_snapshots(path, registry=log.registry) == [Snapshot(), SECOND]
    assert go.read(path, SECOND)[1:] == (HardState(term=1, commit=3), ENTRIES[3:])


def test_a_state_in_etcds_format_that_loses_committed_accepts_no_marker_that_go_ignores(go, path):
    go.create(path, b"", segment_bytes=4096)
    go.save(HardState(term=1, commit=0), ENTRIES)
    go.save_snap(SECOND)
    go.close()
    assert go.valid_snapshots(path) == wal.valid_snapshots(path, registry=registry(Term)) == [Snapshot()]
