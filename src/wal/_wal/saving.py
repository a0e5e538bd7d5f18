# SPDX-License-Identifier: Apache-2.0
"""
Giving a save its place in the log.

1. A save with explicit indexes is marshalled before any lock is taken. One with ``NEXT`` is numbered and marshalled at
   the moment when it gets its place, so a rejected save spends no index.
2. Reusing an index replaces entries, as Raft needs. But a caller that reads ``last_index``, and then saves at the index
   after it, means to append. If another save got there first, replacing that would lose acknowledged entries, so the
   save is refused. A reading counts for one save, and only in the thread or task that made it: otherwise a thread that
   merely watches the log would make a deliberate replacement fail.
3. Raft is the exception, since a follower reads ``last_index`` and then overwrites on purpose. It may replace complete
   saves that were not meant to append; and any save, with entries of another ``term``.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextvars import ContextVar
from dataclasses import dataclass
from itertools import chain, islice
from typing import Any

from .._codec.messages import warn_caller
from .._engine.commit import PendingSave
from .._errors import IndexOrderError
from .._segment.format import Records, RecordType
from .backend import Backend
from .lines import Stencil
from .marshal import MAX_SAVE_ENTRIES, USE_NEXT
from .numbering import NEXT, Unnumbered, is_next, warn_if_leaked
from .records import Entry, HardState
from .state import LogState


@dataclass(slots=True)
class Reading:
    """What ``last_index`` returned. ``log`` is ``None`` once a save has followed."""

    log: object
    index: int


last_reading: ContextVar[Reading | None] = ContextVar("wal.last_index", default=None)


@dataclass(slots=True)
class Draft:
    """A save that has no place in the log yet. With ``NEXT``, its first four attributes are set when it gets one."""

    records: Records
    size: int
    indexes: range
    state_data: bytes | None
    reading: Reading | None
    entries: Unnumbered | Stencil | None = None
    state: HardState | Unnumbered | None = None
    follows: int | None = None
    """The last index that its numbers assume."""
    is_promised: bool = False
    """Whether the caller knows these numbers, so that they must not change."""

    def final_size(self) -> int:
        return self.size


class Saver:
    """Validates the saves of a log, numbers them, and passes them to its group commit."""

    def __init__(self, backend: Backend) -> None:
        self.marshaller = backend.marshaller
        self._commits = backend.commits
        self._sync = backend.sync
        self.identity = object()  # a reading must not keep the log alive
        self.last_term: object = None  # of the entries that were passed last
        self._stale_reading: LogState | None = None  # by any thread, while a save was in progress

    @property
    def submitted_state(self) -> LogState:
        """The state of the log once the saves in progress are done."""
        state: LogState = self._commits.submitted_state
        return state

    def last_index(self) -> int:
        """See ``WAL.last_index``."""
        state: LogState = self._commits.state
        if state.last_entry < self._commits.submitted_state.last_entry:
            self._stale_reading = state
        index = state.last_index
        last_reading.set(Reading(self.identity, index))
        return index

    def prepare(self, state: HardState | None, entries: Iterable[Any] | None) -> Draft:
        """Do what needs no lock. This consumes ``entries``."""
        reading = last_reading.get()
        if reading is not None and reading.log is not self.identity:
            reading = None
        if type(entries) is list or type(entries) is tuple:
            head = entries = list(entries)
        else:
            entries = iter(entries or ())
            head = list(islice(entries, 1))
            entries = chain(head, entries)
        if head:
            term, last_term = getattr(head[0], "term", None), self.last_term
            self.last_term = term
            if reading is not None and type(term) is type(last_term) is int and term != last_term:  # rule 3
                reading.log, reading = None, None
        commits_all = state is not None and is_next(state, "committed")
        if head and is_next(head[0], "index"):
            stencil = self.marshaller.stencil(head) if entries is head else None
            unnumbered = stencil or Unnumbered(islice(entries, MAX_SAVE_ENTRIES + 1), "index")
            late_state = Unnumbered([state], "committed") if commits_all else state
            if reading is not None:
                last_reading.set(None)  # only here: the task that this one has inherited it from may still use it
            return Draft([], 0, range(0), None, None, unnumbered, late_state)
        if commits_all:
            if not head:
                return Draft([], 0, range(0), None, None, Unnumbered([], "index"), Unnumbered([state], "committed"))
            entries = list(islice(entries, MAX_SAVE_ENTRIES + 1))
            if type(last := getattr(entries[-1], "index", None)) is int:  # otherwise the entries are rejected first
                [state] = Unnumbered([state], "committed").numbered(last)
        return Draft(*self.marshaller.marshal_save(state, entries), reading)

    def commit(self, draft: Draft) -> range:
        """Save a draft, and return its indexes once it is durable."""
        self._warn_if_unintended(draft)
        self._commits.commit(draft.records, draft.final_size, self._sync, self._advance, draft)
        return draft.indexes

    def submit(self, draft: Draft) -> PendingSave:
        """Queue a draft."""
        self._warn_if_unintended(draft)
        save = self._commits.submit(draft.records, draft.final_size, self._sync, self._advance, draft)
        save.indexes = draft.indexes
        return save

    def submit_now(self, state: HardState | None, entries: Iterable[Any] | None) -> PendingSave:
        """Prepare and queue a save. An append with explicit indexes that follows no reading needs no draft."""
        commits, marshaller, reading = self._commits, self.marshaller, last_reading.get()
        head = entries[0] if type(entries) is list and entries else None
        first = getattr(head, "index", None)
        is_plain = type(first) is int and commits.submitted_state.last_entry < first < NEXT
        has_reading = reading is not None and reading.log is self.identity
        if not is_plain or has_reading or (state is not None and is_next(state, "committed")):
            return self.submit(self.prepare(state, entries))
        self.last_term = getattr(head, "term", None)
        records, size, indexes, data = marshaller.marshal_save(state, entries)
        return commits.submit(records, size, self._sync, marshaller.advance, records, indexes, data, indexes=indexes)

    def rehearse(self, before: LogState, draft: Draft) -> LogState:
        """
        Check a draft that will be submitted later, against the state that is expected then. Return the state after it.

        Afterwards the draft shares nothing with the caller's objects, which may change in the meantime.
        """
        if draft.entries is not None:
            entries = self._number(before, draft, draft.entries)
            entry_codec, state_codec = self.marshaller.registry.entry_codec, self.marshaller.registry.state_codec
            if not draft.is_promised and isinstance(draft.entries, Unnumbered):
                copies = [entry_codec.unmarshal(entry_codec.marshal(entry)) for entry in entries]
                draft.entries = Unnumbered(copies, "index", must_be_next=False)
            if draft.state_data is not None:
                state, is_late = state_codec.unmarshal(draft.state_data), isinstance(draft.state, Unnumbered)
                draft.state = Unnumbered([state], "committed", must_be_next=False) if is_late else state
        return self._place(before, draft, [])

    def _number(self, before: LogState, draft: Draft, unnumbered: Unnumbered | Stencil) -> list[Any]:
        """Marshal a draft as the next save. Return the numbered copies of its entries, unless it has a stencil."""
        last, state, marshaller = before.last_index, draft.state, self.marshaller
        entries = [] if isinstance(unnumbered, Stencil) else unnumbered.numbered(last + 1)
        count = unnumbered.length if isinstance(unnumbered, Stencil) else len(entries)
        if isinstance(state, Unnumbered):
            state = state.numbered(last + count)[0]
        if isinstance(unnumbered, Stencil):
            marshalled = marshaller.finish_save(state, last + 1, count, unnumbered.numbered(last + 1))
        else:
            marshalled = marshaller.marshal_save(state, entries)
        draft.records[:], draft.size, draft.indexes, draft.state_data = marshalled
        draft.follows = last
        if entries and marshaller.registry.entry is not Entry:
            warn_if_leaked(draft.records)
        if draft.state_data:
            warn_if_leaked([(RecordType.STATE, draft.state_data)])
        return entries

    def _advance(self, before: LogState, draft: Draft) -> LogState:
        """Give a draft its place, after this state. One thread at a time calls this."""
        if draft.entries is not None and draft.follows != before.last_index:
            if draft.is_promised:
                reason = (
                    f"entry {draft.indexes.start} was not saved: it is no longer the next one, because an earlier call"
                    " failed or another thread has changed the log"
                )
                raise IndexOrderError(draft.indexes.start, before.last_index + 1, reason)
            self._number(before, draft, draft.entries)
        return self._place(before, draft, draft.records)

    def _place(self, before: LogState, draft: Draft, records: Records) -> LogState:
        after = self.marshaller.advance(before, records, draft.indexes, draft.state_data, self._appends(before, draft))
        if draft.reading is not None and draft.indexes:
            draft.reading.log = None
        return after

    def _appends(self, before: LogState, draft: Draft) -> bool:
        """Return whether a draft must not replace anything (rules 2 and 3)."""
        first, reading = draft.indexes.start, draft.reading
        if draft.entries is not None or reading is None or first != reading.index + 1:
            return draft.entries is not None
        return not before.appended_to < first <= min(before.last_entry, self._commits.state.last_entry)

    def _warn_if_unintended(self, draft: Draft) -> None:
        before, first = self._commits.submitted_state, draft.indexes.start
        if draft.entries is not None or not draft.indexes or first > before.last_entry:
            return
        if (stale := self._stale_reading) and stale is self._commits.state and first == stale.last_index + 1:
            message = f"this save replaces a save in progress, which last_index does not count yet. {USE_NEXT}"
        elif first <= self.marshaller.committed(before):
            message = "this save replaces committed entries. To append, use the index wal.NEXT"
        elif first <= before.last_snapshot:
            message = (
                f"this save replaces committed entries: snapshot {before.last_snapshot} covers them, so recovery from"
                " it skips the new ones. To append, use the index wal.NEXT"
            )
        else:
            return
        self._commits.call(self._commits.check_open)  # a save that will be rejected needs no warning
        self.marshaller.advance(before, [], draft.indexes, draft.state_data, self._appends(before, draft))
        warn_caller(message)
