"""
The durable state of a Raft node: its term and vote, its entries, and its newest snapshot.

Every method is durable on return, so the node may answer its peer afterwards. Use it from one thread. Elections,
messages and the state machine are up to the node, which calls ``set_term`` first, for each message.
"""

from dataclasses import dataclass, replace
from pathlib import Path

import wal


@dataclass(frozen=True)
class Command(wal.JSONRecord, wal.LogEntry):
    index: int
    term: int
    data: bytes


@dataclass(frozen=True)
class RaftState(wal.JSONRecord, wal.HardState):
    term: int = 0
    vote: str | None = None
    committed: int = 0


@dataclass(frozen=True)
class Mark(wal.JSONRecord, wal.Snapshot):
    """The index and the term of the last entry that a snapshot covers."""

    index: int = 0
    term: int = 0


REGISTRY = wal.RecordRegistry(entry=Command, state=RaftState, snapshot=Mark)


class RaftStorage:
    def __init__(self, path: str | Path, fs: wal.FileSystem | None = None) -> None:
        self.log, recovered = wal.open_storage(path, registry=REGISTRY, replace=True, fs=fs)
        self.state = recovered.state
        self.mark = Mark() if recovered.marker is None else recovered.marker
        self.snapshot = b"" if recovered.snapshot is None else recovered.snapshot.data

    def set_term(self, term: int) -> None:
        """Enter a term, unless the node is in it or a later one."""
        if term > self.state.term:
            self._save(replace(self.state, term=term, vote=None), [])

    def vote(self, candidate: str) -> bool:
        """Vote in the current term. Return ``False`` if the node has voted for another candidate."""
        if self.state.vote is None:
            self._save(replace(self.state, vote=candidate), [])
        return self.state.vote == candidate

    def commit(self, index: int) -> None:
        """As the leader, commit up to an entry of the current term that a majority has."""
        self._save(replace(self.state, committed=max(self.state.committed, index)), [])

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry, or ``None`` if it is before the snapshot or past the end."""
        if index == self.mark.index:
            return self.mark.term
        if self.mark.index < index <= self.log.last_index:
            return self.log.entry(index).term
        return None

    def append(self, previous_index: int, previous_term: int, entries: list[Command], leader_commit: int) -> bool:
        """Save the entries of an AppendEntries request. Return ``False`` if the log lacks the entry before them."""
        if not self._has(previous_index, previous_term):
            return False
        new = [entry for entry in entries if not self._has(entry.index, entry.term)]
        committed = max(self.state.committed, min(leader_commit, previous_index + len(entries)))
        self._save(replace(self.state, committed=committed), new)  # drops all entries from the first conflict on
        return True

    def take_snapshot(self, index: int, data: bytes) -> None:
        """Save this node's own state as of a committed entry. Later entries stay."""
        if index > self.mark.index:
            self._save_snapshot(Mark(index, self.log.entry(index).term), data, None)

    def install_snapshot(self, mark: Mark, data: bytes) -> bool:
        """Save a leader's snapshot. Return ``False`` if it is outdated, and must not be loaded."""
        if mark.index <= self.state.committed:
            return False
        if self.term_at(mark.index) == mark.term:  # the log matches, so the entries after the snapshot must stay
            self.commit(mark.index)
            self._save_snapshot(mark, data, None)
        else:  # one atomic step commits the snapshot and drops all entries
            self._save_snapshot(mark, data, replace(self.state, committed=mark.index))
        return True

    def close(self) -> None:
        self.log.close()

    def _has(self, index: int, term: int) -> bool:
        return index < self.mark.index or self.term_at(index) == term  # every leader has what a snapshot covers

    def _save(self, state: RaftState, entries: list[Command]) -> None:
        self.log.save(state, entries)
        self.state = state

    def _save_snapshot(self, mark: Mark, data: bytes, state: RaftState | None) -> None:
        try:
            self.log.save_snap(wal.SnapshotData(mark.index, data), state, marker=mark)
            self.state, self.mark, self.snapshot = self.log.state, mark, data
            self.log.release(mark)
        except KeyboardInterrupt, SystemExit:
            self.close()  # the log may have a snapshot that the node has not loaded: open it again
            raise
