"""``wal.open``."""

from contextlib import suppress

import wal
from simulator.workloads.base import Workload


class LogWorkload(Workload):
    _reader = None
    _was_emptied = False

    def own(self, name, saves):
        scheduler, values = self.scheduler, self.values
        began, at_least = scheduler.steps, values.last_index
        with wal.open(self.open_store()) as log:
            tenure = self.opened(name, began, log.last_index, at_least)
            for count in range(saves):
                began, value = scheduler.steps, f"{name}.{count}".encode()
                self.saved(tenure, began, index := log.append(value), value)
                if self.wants_to_trim():
                    before = index + self.random.choice([-1, 0, 0, 1])
                    values.trimmed_before = max(values.trimmed_before, before)
                    self._was_emptied |= before > index
                    log.trim(before)
                    scheduler.returned(f"trimmed before {before}", "trims")

    def read(self):
        values, at_least = self.values, self.values.last_index
        if self._reader is None or self.random.random() < 0.3:
            self._reader = wal.open(self.open_store(), "r")
        log, call = self._reader, self.random.choice(["last_index", "iterate", "read", "read", "follow"])
        if call == "iterate":
            self._iterate(log, at_least)
            return
        if call == "last_index":
            self.check_current("stale", log.last_index, at_least)
            return
        oldest = max(1, min(values.trimmed_before, at_least))
        index = self.random.choice([oldest, self.random.randint(oldest, at_least + 1)])
        self.scheduler.note("== begins to %s from %d", call, index)
        try:
            for found in log.read(index) if call == "read" else log.follow(index, timeout_s=0.3):
                values.seen_in_order(index, *found)
                index += 1
        except wal.CompactedError:
            if index >= values.trimmed_before:
                raise
        else:
            self.check_current("short-read", index - 1, at_least)

    def _iterate(self, log, at_least):
        found = []
        with suppress(wal.CompactedError):
            for index, value in log:
                self.values.seen_in_order(found[-1] + 1 if found else index, index, value)
                found.append(index)
            if found or not self._was_emptied:
                self.check_current("short-read", max(found, default=0), at_least)

    def check(self):
        with wal.open(self.open_store(), "r") as log:
            self.check_current("lost-save", log.last_index, self.values.last_index)
            self.values.check_final(dict(log), log.first_index)
