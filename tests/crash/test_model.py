"""
A log next to a model of it, whatever is done in whatever order. Hypothesis looks for the shortest order that fails.

The model is the entries, the state, and the snapshots. After each step, the log must look like it from every side: to
its writer, and to readers that start at any snapshot.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from random import Random
from typing import Any

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule, run_state_machine_as_test

import wal
from crash.crashes import PATH
from crash.plan import METADATA
from support.formats import BOTH_FORMATS
from wal import CommitState, Entry, SnapshotMarker
from wal.testing import Crash, SimulatedDisk

pytestmark = BOTH_FORMATS

sizes = st.lists(st.sampled_from([0, 7, 600, 1600, 4000]), max_size=4)
choices = st.integers(0, 1000)
"""To choose one of the things that there are in the model."""


class LogMachine(RuleBasedStateMachine):
    """One log, from its creation on."""

    def __init__(self) -> None:
        super().__init__()
        self.disk = SimulatedDisk()
        self.entries: dict[int, Entry] = {}
        self.state = CommitState()
        self.snapshots = [0]
        """Those at which the log can be opened."""
        self.purged = 0
        """Older snapshots may be gone."""

    @initialize(save_marks=st.booleans(), replace=st.booleans())
    def create(self, save_marks: bool, replace: bool) -> None:
        """Start with an empty log."""
        self.save_marks, self.replace = save_marks, replace
        self.log = wal.WAL.create(PATH, METADATA, **self.options)

    @property
    def options(self) -> dict[str, Any]:
        """How to open the log."""
        options = {"segment_bytes": 4096, "save_marks": self.save_marks, "fs": self.disk}
        return options | {"replace": True} if self.replace else options

    def refused(self, call: Callable[..., object], *arguments: Any) -> None:
        """Make a call that must raise, and write nothing."""
        before = self.disk.files()
        with pytest.raises((wal.IndexOrderError, wal.RecordTypeError, wal.EntryTooLargeError)):
            call(*arguments)
        assert self.disk.files() == before

    def teardown(self) -> None:
        """Close the log."""
        self.disk.before_change = lambda _: None
        self.log.close()

    @property
    def last_index(self) -> int:
        """The index of the last entry, or of the snapshot that came after it."""
        return max([*self.entries, *self.snapshots])

    @property
    def last_final(self) -> int:
        """The last index at which no save is accepted."""
        return max(self.snapshots[-1], self.state.committed) if self.replace else self.last_index

    def new_entries(self, back: int, sizes: list[int]) -> list[Entry]:
        """Return entries that continue the log, or replace some of those that it may."""
        first = max(self.last_final + 1, self.last_index + 1 - back % 4)
        return [Entry(index, b"%d" % (back % 10) * size) for index, size in enumerate(sizes, first)]

    def saved(self, entries: list[Entry]) -> None:
        """Note entries in the model."""
        if entries:
            self.entries = {index: entry for index, entry in self.entries.items() if index < entries[0].index}
            self.entries |= {entry.index: entry for entry in entries}

    @rule(back=choices, sizes=sizes, commit=st.none() | choices)
    def save(self, back: int, sizes: list[int], commit: int | None) -> None:
        """Save entries and perhaps a state."""
        entries = self.new_entries(back, sizes)
        state = None
        if commit is not None:
            last = entries[-1].index if entries else self.last_index
            state = CommitState(min(last, self.state.committed + commit % 5))
        self.log.save(state, entries)
        self.saved(entries)
        self.state = state or self.state

    @rule(choice=choices)
    def save_snap(self, choice: int) -> None:
        """Save a snapshot of what is committed."""
        if self.state.committed > self.snapshots[-1]:
            self.snapshots.append(self.snapshots[-1] + 1 + choice % (self.state.committed - self.snapshots[-1]))
            self.log.save_snap(SnapshotMarker(self.snapshots[-1]))

    @rule(choice=choices)
    def receive_snapshot(self, choice: int) -> None:
        """Save a snapshot from another node, which replaces everything. By default, it must drop no entry."""
        index = self.state.committed + 1 + choice % 30
        if not self.replace and self.entries_after(self.snapshots[-1]):
            self.refused(self.log.save_snap, SnapshotMarker(index), CommitState(index))
            return
        self.log.save_snap(SnapshotMarker(index), CommitState(index))
        self.entries, self.state, self.snapshots = {}, CommitState(index), [index]
        self.purged = index

    @rule(wrong=st.sampled_from(["gap", "hole", "zero", "final", "no entry", "no state", "too large"]))
    def save_something_wrong(self, wrong: str) -> None:
        """Nothing is written, and the log continues."""
        last = self.last_index
        entries: dict[str, list[Any]] = {
            "gap": [Entry(last + 2)],
            "hole": [Entry(last + 1), Entry(last + 3)],
            "zero": [Entry(0)],
            "final": [Entry(self.last_final), Entry(self.last_final + 1)],
            "no entry": [Entry(last + 1), SnapshotMarker(last + 2)],
            "too large": [Entry(last + 1), Entry(last + 2, bytes(10_000_000))],
        }
        self.refused(self.log.save, Entry(1) if wrong == "no state" else None, entries.get(wrong, []))

    @rule()
    def uncommit_the_snapshot(self) -> None:
        """A hard state that would make the newest snapshot invalid is refused."""
        if self.snapshots[-1]:
            self.refused(self.log.save_state, CommitState(self.snapshots[-1] - 1))

    @rule(choice=choices)
    def purge(self, choice: int) -> None:
        """Remove what is not needed from some snapshot on."""
        self.purged = max(self.purged, self.snapshots[choice % len(self.snapshots)])
        self.log.release(SnapshotMarker(self.purged))
        wal.purge(PATH, SnapshotMarker(self.purged), fs=self.disk)

    @rule(end=st.sampled_from(["close", "kill", "power cut"]), choice=choices, save_marks=st.booleans())
    def end(self, end: str, choice: int, save_marks: bool) -> None:
        """Close the log, or crash, and open it again at some snapshot."""
        disk = self.disk
        if end == "kill":
            disk = disk.killed()
        elif end == "power cut":
            crashes = list(disk.crashes(Random(choice), subsets=4))
            disk = SimulatedDisk(crashes[choice % len(crashes)].files)
        self.log.close()
        self.disk = disk
        self.reopen(choice, save_marks)

    def reopen(self, choice: int, save_marks: bool) -> None:
        """Open the log at some snapshot."""
        snapshots = [index for index in self.snapshots if index >= self.purged]
        start = snapshots[choice % len(snapshots)]
        self.save_marks = save_marks
        opened = wal.read_wal(PATH, SnapshotMarker(start), **self.options)
        self.log = opened.wal
        assert opened[1:] == (METADATA, self.state, self.entries_after(start))

    @rule(number=st.integers(1, 9), back=choices, sizes=sizes, choice=choices)
    def crash_during_a_save(self, number: int, back: int, sizes: list[int], choice: int) -> None:
        """Cut the power at some change of the disk. The save is there as a whole, or not at all."""
        entries = self.new_entries(back, [*sizes, 5])
        if not self.save_marks:
            del entries[1:]  # without marks, each record is a save by itself
        left: list[Crash] = []

        def watch(_: str) -> None:
            nonlocal number
            number -= 1
            if number == 0:
                left.extend(self.disk.crashes(Random(choice), subsets=4))

        self.disk.before_change = watch
        self.log.save(None, entries)
        self.disk.before_change = lambda _: None
        before = self.entries
        self.saved(entries)
        if left:
            self.log.close()
            self.disk = SimulatedDisk(left[choice % len(left)].files)
            if not self.save_marks:
                wal.repair(PATH, force=True, fs=self.disk)  # it looks like damage; see docs/recovery.md
            found = wal.WALReader(PATH, SnapshotMarker(self.snapshots[-1]), fs=self.disk).read_all().entries
            if found != self.entries_after(self.snapshots[-1]):
                self.entries = before
            self.reopen(-1, self.save_marks)

    def entries_after(self, index: int) -> list[Entry]:
        """Return the entries after a snapshot."""
        return [entry for entry in self.entries.values() if entry.index > index]

    @invariant()
    def the_log_is_like_the_model(self) -> None:
        """Its writer and its readers see the same."""
        if not hasattr(self, "log"):
            return
        assert (self.log.last_index, self.log.state) == (self.last_index, self.state)
        listed = [marker.index for marker in wal.valid_snapshots(PATH, fs=self.disk)]
        assert set(listed) >= {index for index in self.snapshots if index >= self.purged}
        for start in listed:
            contents = wal.WALReader(PATH, SnapshotMarker(start), fs=self.disk).read_all()
            assert contents == (METADATA, self.state, self.entries_after(start), None)


@pytest.mark.proof
def test_a_log_is_like_its_model(effort: Callable[..., int], caplog: pytest.LogCaptureFixture) -> None:
    """Saves, snapshots, purges, errors, and crashes, in any order, with the defaults or with ``replace=True``."""
    caplog.set_level(logging.CRITICAL, logger="wal")
    run_state_machine_as_test(
        LogMachine,
        settings=settings(
            max_examples=effort(quick=25, full=3000, deep=100_000),
            stateful_step_count=30,
            deadline=None,
            database=None,
            suppress_health_check=list(HealthCheck),
        ),
    )
