"""
A durable journal for PySyncObj, a Raft library. After ``install()``, ``SyncObjConf.journalFile`` names a directory.

PySyncObj addresses entries by their position in the journal; the log stores them under their Raft index. Snapshots
(``fullDumpFile``) remain PySyncObj's responsibility.

An emptied journal may continue at a lower index, but the first index of a log never decreases. For example, a node that
is killed while it installs a snapshot restarts with an empty journal, and adds entry 1. Such entries are stored at
their Raft index plus ``RaftState.offset``, until the journal is emptied again.
"""

import struct
from dataclasses import dataclass, replace
from typing import Self

import pysyncobj.syncobj
from pysyncobj.journal import Journal, MemoryJournal

import wal

HEADER = struct.Struct("<QQ")
Item = tuple[bytes, int, int]  # command, index, term


@dataclass
class Command(wal.LogEntry):
    index: int
    term: int
    data: bytes

    def marshal(self) -> bytes:
        return HEADER.pack(self.index, self.term) + self.data

    @classmethod
    def unmarshal(cls, data: bytes) -> Self:
        index, term = HEADER.unpack_from(data)
        return cls(index, term, data[HEADER.size :])


@dataclass
class RaftState(wal.JSONRecord, wal.HardState):
    term: int = 0
    vote: str | None = None
    committed: int = 0
    offset: int = 0


class WALJournal(Journal):
    def __init__(self, path: str) -> None:
        registry = wal.RecordRegistry(entry=Command, state=RaftState)
        self.log, _, self.state, entries = wal.read_wal(path, registry=registry, create=True, replace=True)
        self.items = [(entry.data, entry.index - self.state.offset, entry.term) for entry in entries]

    def add(self, command: bytes, idx: int, term: int) -> None:
        if not self.items:  # after a snapshot from the leader, the journal continues at the snapshot's index
            self.state = replace(self.state, offset=max(self.log.first_index - idx, 0))
            self.log.reset(idx + self.state.offset)
        self.log.save(self.state, [Command(idx + self.state.offset, term, command)])  # atomic, with a new offset
        self.items.append((command, idx, term))

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        if dropped := self.items[entryFrom:]:
            _, first, _ = dropped[0]
            self.log.truncate_after(first + self.state.offset - 1)
        del self.items[entryFrom:]

    def deleteEntriesTo(self, entryTo: int) -> None:
        if dropped := self.items[:entryTo]:
            _, last, _ = dropped[-1]  # an index, unlike a position, stays valid if an interrupted call is repeated
            self.log.truncate_before(last + self.state.offset + 1)
        del self.items[:entryTo]

    def clear(self) -> None:
        self.deleteEntriesFrom(0)

    def __getitem__(self, item: int | slice) -> Item | list[Item]:
        return self.items[item]

    def __len__(self) -> int:
        return len(self.items)

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        self.state = replace(self.state, term=term, vote=votedForNodeId)
        self.log.save_state(self.state)

    def getCurrentTerm(self) -> int:
        return self.state.term

    def getVotedForNodeId(self) -> str | None:
        return self.state.vote

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        self.state = replace(self.state, committed=raftCommitIndex)  # Raft lets this wait for the next save

    def getRaftCommitIndex(self) -> int:
        return max(self.state.committed, 1)  # PySyncObj starts with one committed no-op

    def _destroy(self) -> None:
        self.log.close()


def install() -> None:
    """Replace PySyncObj's journal factory, for which it has no setting."""

    def create_journal(journalFile: str | None = None) -> Journal:
        return WALJournal(journalFile) if journalFile else MemoryJournal()

    pysyncobj.syncobj.createJournal = create_journal
