"""
The README's pipeline, whose hard state is only a position, and what must hold after a crash.

``test_pipeline.py`` runs it on a simulated disk, and its namesake in ``powercut`` on real file systems.
"""

from collections import Counter
from dataclasses import dataclass, field

import wal
from crash.workloads import Workload, promise
from support.logs import SMALL
from support.positions import Committing, Position

VERSIONS = {"never": [Position], "gains": [Position, Committing], "loses": [Committing, Position]}
"""The classes of the hard state, which the releases of the program use in turn."""


@dataclass
class Visit(wal.JSONRecord, wal.LogEntry):
    page: str
    index: int = wal.NEXT


@dataclass
class Totals(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    visits: dict[str, int] = field(default_factory=dict)


def count(totals, visit):
    totals.visits[visit.page] = totals.visits.get(visit.page, 0) + 1
    totals.index = visit.index


def page(line):
    return f"/page{line % 3}"


class Pipeline(Workload):
    """Each release saves ``steps`` lines of the input, with a snapshot after every second one."""

    def __init__(self, steps, versions, *, in_store=False):
        super().__init__(steps)
        self.versions, self.in_store = VERSIONS[versions], in_store

    def open(self, path, cls):
        registry = wal.RecordRegistry(entry=Visit, state=cls, snapshot=Totals)
        location, options = (path.as_uri(), {}) if self.in_store else (path, {"segment_bytes": SMALL})
        # With no snapshot to fall back to, one that became invalid cannot go unnoticed.
        storage, recovered = wal.open_storage(location, registry=registry, retention=wal.Retention(1), **options)
        totals = Totals() if recovered.marker is None else recovered.marker
        for visit in recovered.entries:
            count(totals, visit)
        return storage, totals

    def live(self, path, note):
        for cls in self.versions:
            storage, totals = self.open(path, cls)
            with storage:
                for line in self.next_steps(storage.state.line):
                    state, visit = Position(line) if cls is Position else Committing(line, wal.NEXT), Visit(page(line))
                    promise(note, "line", line, storage.save, state, [visit])
                    count(totals, visit)
                    if totals.index >= storage.snapshot_index + 2:
                        promise(note, "snapshot", totals.index, storage.save_snap, totals)
                        storage.release(totals)

    def check(self, path):
        """Whichever release starts next, it must have counted each saved line once."""
        for cls in Committing, Position:
            storage, totals = self.open(path, cls)
            with storage:
                line = storage.state.line
                self.check_number("line", line)
                self.check_number("snapshot", storage.snapshot_index)
            assert totals == Totals(line, Counter(map(page, range(1, line + 1))))
