# SPDX-License-Identifier: Apache-2.0
"""
Warning before a snapshot drops entries that the caller probably wants to keep.

A snapshot that comes with a hard state can restart the log (see ``restart``), and so drop the entries after it. A Raft
node means that. A program that passes its own snapshot and state in one call does not, and shows it in one of four
ways:

1. The state is the log's first. A Raft node has saved the leader's term before it gets a snapshot.
2. The state commits one of the dropped entries.
3. The log was opened with ``replace=False``.
4. The log was opened without ``replace=``, and the entries were meant to append (see ``races``).

Refusing such a call would break Raft nodes that work. Warning unless the log has ``replace=True`` would fail the
``StorageConformance`` of storages that are built on this one.
"""

from __future__ import annotations

from ..._codec.messages import warn_caller
from ..engine.commit import GroupCommit, Place, Placed
from ..state import LogState
from .requests import WarnFirst
from .transitions import Transitions


class RestartGuard:
    """
    Warns at most once for one snapshot.

    Call ``check`` before the snapshot's data is stored, so that a warning that is raised as an error leaves no file.
    ``commit`` checks again, because other threads can save entries until the marker has its place.
    """

    def __init__(self, transitions: Transitions, replace: bool | None) -> None:
        self._transitions = transitions
        self._replace = replace
        self._has_warned = False

    def check(self, before: LogState, after: LogState) -> None:
        """Warn if a snapshot that turns one state into the other needs it."""
        if (message := self._warning(before, after)) is not None:
            self._warn(message)

    def commit(self, commits: GroupCommit[LogState], place: Place[LogState], sync: bool) -> None:
        """Save the marker. If that needs a warning, give up its place, warn, and try again."""

        def guarded(before: LogState) -> Placed[LogState]:
            records, size, after = place(before)
            if (message := self._warning(before, after)) is not None:
                raise WarnFirst(message)
            return records, size, after

        try:
            commits.submit(guarded, sync, alone=True).wait()
            return
        except WarnFirst as warning:
            message = str(warning)
        self._warn(message)
        commits.submit(place, sync, alone=True).wait()

    def _warn(self, message: str) -> None:
        warn_caller(message)
        self._has_warned = True

    def _warning(self, before: LogState, after: LogState) -> str | None:
        index = after.last_entry
        if self._has_warned or index >= before.last_entry or not self._is_unintended(before, after):
            return None
        return (
            f"a snapshot that is saved with a state restarts the log, which drops entries {index + 1} to"
            f" {before.last_entry}. To keep them, call save_state first, and then save_snap without a state. To install"
            " a Raft leader's snapshot, open the log with replace=True, save the leader's term beforehand, and pass a"
            f" state that commits exactly the snapshot, {index}"
        )

    def _is_unintended(self, before: LogState, after: LogState) -> bool:
        if self._transitions.state_codec.is_initial(before.state_data):
            return True
        if self._transitions.committed(after) > after.last_entry:
            return True
        if self._replace is None:
            return before.appended_to > after.last_entry
        return not self._replace
