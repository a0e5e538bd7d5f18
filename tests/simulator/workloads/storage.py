"""
``wal.open_storage``, its reader and its follower. A snapshot holds all values so far.

Half of the runs use ``replace=True``. An owner then sometimes saves a draft, which it or its successor replaces.
"""

from contextlib import suppress

import wal
from simulator.workloads.base import Workload

DRAFT = b"draft"


def values_of(recovered):
    covered = recovered.snapshot.data.split() if recovered.snapshot else []
    values = covered + [entry.data for entry in recovered.entries]
    return values[:-1] if values[-1:] == [DRAFT] else values


class StorageWorkload(Workload):
    max_saves = 7
    _reader = None

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._options = {"replace": True} if self.random.random() < 0.5 else {}

    def own(self, name, saves):
        scheduler = self.scheduler
        began, at_least = scheduler.steps, self.values.last_index
        storage, recovered = wal.open_storage(self.open_store(), retention=wal.Retention(snapshots=1), **self._options)
        with storage:
            values = values_of(recovered)
            tenure = self.opened(name, began, len(values), at_least)
            for count in range(saves):
                values.append(f"{name}.{count}".encode())
                began, index = scheduler.steps, len(values)
                if self._options and self.random.random() < 0.3:
                    storage.save(None, [wal.Entry(index, DRAFT)])
                storage.save(wal.CommitState(index), [wal.Entry(index, values[-1])])
                self.saved(tenure, began, index, values[-1])
                if self.wants_to_trim():
                    storage.save_snap(snapshot := wal.SnapshotData(index, b" ".join(values)))
                    storage.release(snapshot)
                    scheduler.returned(f"released up to {index}", "trims")

    def read(self):
        at_least = self.values.last_index
        if self._reader is None or self.random.random() < 0.3:
            self._reader = wal.open_reader(self.open_store())
        if self.random.random() < 0.5:
            self._read_all(at_least)
        else:
            self._follow(self.random.randint(max(1, at_least - 1), at_least + 1), at_least)

    def _read_all(self, at_least):
        values = values_of(self._reader.read_all())
        for index, value in enumerate(values, 1):
            self.values.seen(index, value)
        self.check_current("short-read", len(values), at_least)

    def _follow(self, index, at_least):
        self.scheduler.note("== begins to follow from %d", index)
        with suppress(wal.CompactedError), self._reader.follow(index) as follower:
            for _ in range(2):
                while records := follower.poll():
                    for entry in (record.value for record in records if record.type is wal.RecordType.ENTRY):
                        if entry != wal.Entry(index, DRAFT):
                            self.values.seen_in_order(index, entry.index, entry.data)
                            index += 1
                self.check_current("short-read", index - 1, at_least)
                self.scheduler.sleep(0.1)

    def check(self):
        with wal.open_reader(self.open_store()) as reader:
            self.values.check_final(dict(enumerate(values_of(reader.read_all()), 1)))
