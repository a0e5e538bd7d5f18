"""
What the crash tests write to a log, and what must be there afterwards.

A plan is an endless list of steps: saves, snapshots, and truncations. It follows from a seed alone, so the writer and
the checker need not talk. The only question is: how many steps does the log hold? All that were acknowledged must be
there, then perhaps some that were under way, each as a whole.

Half of the plans are for ``replace=True``: their saves replace entries, and other nodes' snapshots drop entries. The
others are for the defaults. Between the steps of either, the writer makes calls that the log must refuse.

Plans with an odd seed are for ``wal.open_storage``, which also keeps the snapshots. The others are for a ``WAL`` alone.
A storage streams two snapshots in three, saves entries meanwhile where it can, and sometimes abandons a first attempt.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

import pytest

import wal
from wal import CommitState, Entry, Retention, SnapshotData, SnapshotMarker

METADATA = b"node"
SMALL: dict[str, Any] = {"segment_bytes": 4096}
"""Options for the smallest segments, so that a short plan fills several."""

NO_LOG = -1
"""The number of steps that a log holds before it is created."""


class Save(NamedTuple):
    """A step that saves entries, and with ``state`` how many of all entries are committed."""

    entries: list[Entry]
    state: CommitState | None


class Snap(NamedTuple):
    """A step that saves a snapshot. With ``state`` it came from another node, and the log starts again there."""

    marker: SnapshotMarker
    state: CommitState | None = None


class Cut(NamedTuple):
    """A step that calls ``truncate_after``, ``truncate_before``, or ``reset``."""

    method: str
    argument: int
    erase: bool = False


Step = Save | Snap | Cut


class Contents(NamedTuple):
    """What a log holds if it is opened at its newest snapshot."""

    entries: tuple[Entry, ...] = ()
    state: CommitState = CommitState()
    snapshot: int = 0
    base: int = 0
    """The index before the entries: that of the snapshot, unless later entries were truncated."""

    @property
    def last_index(self) -> int:
        """The index of the last entry."""
        return self.base + len(self.entries)

    def _keep(self, first: int, last: int) -> Contents:
        kept = tuple(entry for entry in self.entries if first <= entry.index <= last)
        return self._replace(entries=kept, base=max(self.base, first - 1))

    def after(self, step: Step) -> Contents:
        """Return the contents after one more step."""
        match step:
            case Snap(marker, None):
                return self._keep(marker.index + 1, self.last_index)._replace(snapshot=marker.index)
            case Snap(marker, state):
                return Contents((), state, marker.index, marker.index)
            case Cut("truncate_after", index):
                return self._keep(0, index)
            case Cut(method, index):
                return self._keep(index, 0 if method == "reset" else self.last_index)
        kept = self._keep(0, step.entries[0].index - 1).entries
        return self._replace(entries=(*kept, *step.entries), state=step.state or self.state)


class Plan:
    """
    Steps 1, 2, 3, and so on, and the contents of the log after each.

    Args:
        seed: Chooses the steps.
        sizes: The sizes that entries can have, in bytes.
        most_entries: The most entries in a save.
        branches: The steps at which ``branch`` was called before.
    """

    def __init__(
        self,
        seed: int,
        *,
        sizes: Sequence[int] = (0, 5, 50, 50, 700, 3000),
        most_entries: int = 4,
        branches: Sequence[int] = (),
    ) -> None:
        self.seed = seed
        self.is_for_storage = seed % 2 == 1
        self.replaces = seed.bit_count() % 2 == 1  # so that any kind of log gets both among the seeds 0 to 7
        self.sizes = sizes
        self.most_entries = most_entries
        self.branches = list(branches)
        self._steps: list[Step] = []
        self._contents = [Contents()]

    @property
    def options(self) -> dict[str, Any]:
        """The options that a log needs for these steps."""
        return {"replace": True} if self.replaces else {}

    def branch(self, number: int) -> None:
        """Replace all steps after ``number``: the next writer saves other bytes there."""
        self.branches.append(number)
        del self._steps[number:], self._contents[number + 1 :]

    def step(self, number: int) -> Step:
        """Return a step; the first one has the number 1."""
        while len(self._steps) < number:
            step = self._next()
            self._steps.append(step)
            self._contents.append(self._contents[-1].after(step))
        return self._steps[number - 1]

    def contents(self, number: int) -> Contents:
        """Return what the log holds after this many steps."""
        if number:
            self.step(number)
        return self._contents[number]

    def _next(self) -> Step:
        number, before = len(self._steps) + 1, self._contents[-1]
        committed = before.state.committed
        writer = sum(branch < number for branch in self.branches)
        rng = random.Random(f"{self.seed} {writer} {number}")
        if committed > before.snapshot and rng.random() < 0.1:
            return Snap(SnapshotMarker(committed))
        if rng.random() < 0.05 and (self.replaces or not before.entries):
            index = rng.randint(committed + 1, before.last_index + 20)
            return Snap(SnapshotMarker(index), CommitState(index))
        first, lowest = before.last_index + 1, max(committed, before.base) + 1
        if number > 5 and number % 4 == self.seed % 4 and rng.random() < 0.7:
            after = Cut("truncate_after", rng.randint(lowest, first) - 1)
            front = Cut("truncate_before", rng.randint(before.base + 1, first))
            return rng.choice([after, front, Cut("reset", rng.choice([lowest, first + 9]), erase=number % 3 > 0)])
        if rng.random() < 0.1 and self.replaces:
            first = rng.randint(lowest, first)  # replace entries that are not committed
        new = []
        for index in range(first, first + rng.randint(1, self.most_entries)):
            unit, size = b"%d.%d.%d.%d;" % (self.seed, writer, number, index), rng.choice(self.sizes)
            new.append(Entry(index, (unit * (size // len(unit) + 1))[:size]))
        committed = rng.randint(max(committed, first - 1), new[-1].index)
        return Save(new, CommitState(committed) if rng.random() < 0.4 else None)

    def identify(self, found: Contents | None, first: int, last: int) -> int:
        """
        Return how many steps a recovered log holds. ``found`` is ``None`` if there is no log.

        Raises:
            AssertionError: It is not a number from ``first`` to ``last``.
        """
        if found is None:
            assert first == NO_LOG, "the log is gone"
            return NO_LOG
        for number in range(last, max(first, 0) - 1, -1):  # the latest first: steps can leave the contents as they were
            if found == self.contents(number):
                return number
        raise AssertionError(
            f"the log does not hold {first} to {last} steps, but {_summary(found)};"
            f" after {first} steps it had {_summary(self.contents(max(first, 0)))}"
        )


def _summary(contents: Contents) -> str:
    return f"snapshot {contents.snapshot}, {len(contents.entries)} entries after {contents.base}, {contents.state}"


def fs_of(options: dict[str, Any]) -> dict[str, Any]:
    """Return the option ``fs``, if there is one."""
    return {name: value for name, value in options.items() if name == "fs"}


def newest_snapshot(path: Path, **fs: Any) -> SnapshotMarker:
    """Return the newest snapshot at which a log can be opened."""
    markers: list[SnapshotMarker] = wal.valid_snapshots(path, **fs)
    return max(markers, key=lambda marker: marker.index)


def snapshot_data(plan: Plan, index: int) -> SnapshotData:
    """Return the snapshot that covers entries up to an index."""
    return SnapshotData(
        index, b"state at %d;" % index * (20 + index % 300) * max(max(plan.sizes) // 3000, 1), b"members"
    )


@contextmanager
def streamed(storage: Any, snapshot: SnapshotData, state: CommitState | None) -> Iterator[None]:
    """Write half of a snapshot before the block, and half after it."""
    if snapshot.index % 4 == 0:
        with suppress(LookupError), storage.write_snapshot(snapshot.index, state=state) as file:
            file.write(b"abandoned" * 40)
            raise LookupError
    with storage.write_snapshot(snapshot.index, state=state, metadata=snapshot.metadata) as file:
        file.write(snapshot.data[: len(snapshot.data) // 2])
        yield
        file.write(snapshot.data[len(snapshot.data) // 2 :])


def recover(path: Path, plan: Plan, **options: Any) -> tuple[wal.WAL[Any], Contents]:
    """Open a log at its newest snapshot, as an application does after a crash, and return what it holds."""
    options |= plan.options
    if plan.is_for_storage:
        storage, recovered = wal.open_storage(
            path, METADATA, retention=Retention(snapshots=1), lazy=plan.seed % 4 == 3, **options
        )
        assert isinstance(storage, wal.FileStorage)
        assert isinstance(recovered.state, CommitState)
        assert (recovered.metadata, recovered.skipped) == (METADATA, ())
        index = recovered.snapshot.index if recovered.snapshot else 0
        assert recovered.snapshot in (None, snapshot_data(plan, index))
        base = storage.last_index - len(recovered.entries)
        return storage, Contents(tuple(recovered.entries), recovered.state, index, base)
    newest = newest_snapshot(path, **fs_of(options))
    log, metadata, state, entries = wal.read_wal(path, newest, **options)
    assert metadata == METADATA
    assert isinstance(state, CommitState)
    return log, Contents(tuple(entries), state, newest.index, log.last_index - len(entries))


def recovered_steps(path: Path, plan: Plan, promised: Mapping[str, int]) -> int:
    """Recover a log after a crash, and return how many steps it holds. It must be what the writer reported last."""
    found = None
    if path.exists() and wal.exists(path):
        log, found = recover(path, plan, **SMALL)
        log.close()
    return plan.identify(found, promised["done"], promised["begun"])


def attempt_losses(log: wal.WAL[Any], plan: Plan, contents: Contents) -> None:
    """Make the calls that would lose entries of a log with these contents. It must refuse them all."""
    committed, last = contents.state.committed, contents.last_index
    if (final := min(committed, last) if plan.replaces else last) > 0:
        with pytest.raises(wal.IndexOrderError):
            log.save(CommitState(last + 1), [Entry(final, b"refused")])
    if contents.entries and not plan.replaces:
        for index, state in (last + 5, None), (committed + 1, CommitState(committed + 1)):
            with pytest.raises(wal.IndexOrderError):
                log.save_snap(SnapshotData(index, b"refused"), state)


Report = Callable[[str, int], object]
"""
``report("begun", 7)``: from now on, the log may hold 7 steps. ``report("done", 7)``: 7 steps were acknowledged.
``report("synced", 7)``: and a power cut cannot take them away.
"""


def write(path: Path, plan: Plan, number: int, steps: int, report: Report, *, sync: bool = True, **options: Any) -> int:
    """
    Write the steps after ``number`` to a log, which is created if it does not exist.

    Between the steps the log is sometimes synced, purged, or closed and opened again. Return the last step's number.
    """
    options |= {"sync": sync, **plan.options}
    fs = fs_of(options)
    rng = random.Random(f"{plan.seed} {number}")

    def reached(number: int, *, synced: bool) -> None:
        report("done", number)
        if synced:
            report("synced", number)

    if wal.exists(path, **fs):
        log, found = recover(path, plan, **options)
        assert plan.identify(found, number, number) == number
    else:
        report("begun", 0)
        number = 0
        log = recover(path, plan, **options)[0] if plan.is_for_storage else wal.WAL.create(path, METADATA, **options)
    reached(number, synced=True)
    end = number + steps
    try:
        while number < end:
            group = [plan.step(number + 1)]
            while isinstance(group[-1], Save) and len(group) < 4 and rng.random() < 0.15:
                group.append(plan.step(number + len(group) + 1))
            if isinstance(group[-1], Save) and isinstance(snap := plan.step(number + len(group) + 1), Snap):
                group.append(snap)
            report("begun", number + len(group))
            saves = [step for step in group if isinstance(step, Save)]
            snap = group[-1]
            is_streamed = isinstance(snap, Snap) and plan.is_for_storage and snap.marker.index % 3 > 0
            with ExitStack() as stream:
                if is_early := is_streamed and snap.marker.index <= plan.contents(number).state.committed:
                    stream.enter_context(streamed(log, snapshot_data(plan, snap.marker.index), snap.state))
                for step in saves[:-1]:
                    log.submit(step.state, step.entries)
                if saves:
                    log.save(saves[-1].state, saves[-1].entries)  # this completes the others, too
                    reached(number + len(saves), synced=sync)
                if is_streamed and not is_early:
                    stream.enter_context(streamed(log, snapshot_data(plan, snap.marker.index), snap.state))
            if is_cut := isinstance(cut := group[-1], Cut):
                getattr(log, cut.method)(cut.argument, **({"erase": True} if cut.erase else {}))
            if isinstance(snap, Snap) and not is_streamed:
                log.save_snap(
                    snapshot_data(plan, snap.marker.index) if plan.is_for_storage else snap.marker, snap.state
                )
            number += len(group)
            reached(number, synced=sync or is_cut or (isinstance(snap, Snap) and plan.is_for_storage))
            action = rng.random()
            if action < 0.05:
                log.sync()
                reached(number, synced=True)
            elif action < 0.15:
                log.sync()  # what the purge relies on must be durable
                reached(number, synced=True)
                newest = SnapshotMarker(plan.contents(number).snapshot)
                log.release(newest)  # a storage purges itself
                if not plan.is_for_storage:
                    wal.purge(path, newest, **fs)
            elif action < 0.2:
                log.close()
                reached(number, synced=True)
                log, found = recover(path, plan, **options)
                assert plan.identify(found, number, number) == number
                assert log.repaired is None, "a log that was closed needs no repair"
            elif action < 0.5:
                attempt_losses(log, plan, plan.contents(number))
    finally:
        log.close()
    reached(number, synced=True)
    return number
