"""
``wal.StateReader``, which stays open while owners come and go. The state is the list of the events.

In some runs, the store has just been restored from a backup. The readers then start with a history that is gone, and
the owners may bring the log back to the same length.
"""

from functools import partial

import wal
from simulator.workloads.base import Workload
from simulator.workloads.machine import apply


def is_whole(events):
    """Return whether these events end with a transaction. Each one says how many of its transaction follow it."""
    return not events or events[-1].endswith("+0")


class StateReaderWorkload(Workload):
    contested = "log", "floor", "snapshots"
    aims = 3 * ("slow reader",) + 2 * ("slow opener",) + ("slow listing", "slow owner", "anything")
    max_saves = 8

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._registry = wal.RecordRegistry() if self.random.random() < 0.5 else None
        self._keeps_events = self.random.random() < 0.3
        self._names = self.random.choice(["R", "RS"])
        self._readers = {}
        self._longest_answer = 0

    def spawn_actors(self):
        random, scheduler = self.random, self.scheduler
        if random.random() < 0.4:
            scheduler.spawn("Z", "restorer", self._read_a_history_that_is_withdrawn)
            scheduler.play()
            scheduler.events.clear()
        self.spawn_owners(random.choice(["", "B", "B", "BC"]))
        for name in self._names:
            script = partial(self._peek_repeatedly, name)
            scheduler.spawn(name, "reader", script, starts_after=random.choice([0, 1, 3, 5, 7]))

    def own(self, name, saves):
        scheduler = self.scheduler
        began, at_least = scheduler.steps, self.values.last_index
        with self._open_machine() as machine:
            tenure = self.opened(name, began, len(machine.state), at_least)
            for count in range(saves):
                began = scheduler.steps
                *others, last = machine.transact(self._add_events, f"{name}.{count}")
                for index, value in others:
                    self.values.acknowledged(index, value)
                self.saved(tenure, began, *last)
                if self.wants_to_trim():
                    machine.snapshot()
                    scheduler.returned("took a snapshot", "trims")

    def check(self):
        answers = [self._peek(name) for name in self._names]
        with self._open_machine() as machine:
            self.values.check_final(dict(enumerate(machine.state, 1)))
            for answer in answers:
                self.check_current("stale", len(answer), len(machine.state))

    def _add_events(self, transaction, name):
        """Return the index and the value of each."""
        added = []
        for following in reversed(range(self.random.choice([1, 1, 2, 3]))):
            value = f"{name}+{following}"
            transaction.update(value.encode() if self._registry is None else wal.Entry(wal.NEXT, value.encode()))
            added.append((len(transaction.state), value))
        return added

    def _read_a_history_that_is_withdrawn(self):
        with self.tolerating():
            self.own("Y", self.random.randint(0, 2))
        self.server.carry_out_late_requests()
        backup = self.server.back_up()
        with self.tolerating():
            with self._open_machine() as machine:
                for count in range(self.random.randint(0, 2)):
                    machine.transact(self._add_events, f"Z.{count}")
            for name in self._names:
                self._readers[name] = self._open_reader()
        self.server.carry_out_late_requests()
        self.server.restore(backup)

    def _peek_repeatedly(self, name):
        for _ in range(self.random.randint(2, 8)):
            with self.tolerating():
                self.scheduler.returned(f"has read {self._peek(name)}")
            self.scheduler.wait_for("calls", self.random.choice([0, 0, 1, 2, 4, 8]))

    def _peek(self, name):
        """Return a reader's answer, after checking it. ``check`` compares it with the final history."""
        at_least = max(self.values.last_index, self._longest_answer)
        try:
            if name not in self._readers:
                self._readers[name] = self._open_reader()
        except wal.WALNotFoundError:
            self.check_current("stale", 0, at_least)
            return []
        reader = self._readers[name]
        events, applied_index = reader.peek(lambda state: (state, reader.applied_index))
        if applied_index != len(events):
            self.scheduler.fail("skip", f"{name} has {len(events)} events at index {applied_index}")
        if not is_whole(events):
            self.scheduler.fail("torn", f"{name} has a part of a transaction: {events}")
        self.check_current("stale", len(events), at_least)
        for index, value in enumerate(events, 1):
            self.values.seen(index, value)
        self._longest_answer = max(self._longest_answer, len(events))
        return events

    def _open_machine(self):
        return wal.StateMachine(self.open_store(), apply, [], registry=self._registry, keep_events=self._keeps_events)

    def _open_reader(self):
        reader = wal.StateReader(self.open_store(), apply, [], registry=self._registry, version=0)
        return self.cleanup.enter_context(reader)
