"""``wal.StateMachine``, whose state is the list of its events. A read-only transaction must confirm the owner too."""

from contextlib import suppress

import wal
from simulator.workloads.base import Workload

REFUSED = "refused"


def text_of(event):
    return (event.data if isinstance(event, wal.Entry) else event).decode()


def apply(state, event):
    return wal.NewState([*state, text_of(event)])


def apply_carelessly(state, event):
    """Refuse an event only after adding it, so that the machine has to undo that."""
    state.append(text_of(event))
    if state[-1] == REFUSED:
        raise LookupError(REFUSED)


class MachineWorkload(Workload):
    max_saves = 6

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._registry = wal.RecordRegistry() if self.random.random() < 0.5 else None

    def own(self, name, saves):
        scheduler = self.scheduler
        began, at_least = scheduler.steps, self.values.last_index
        with self._open() as machine:
            tenure = self.opened(name, began, len(machine.state), at_least)
            for count in range(saves):
                began, value = scheduler.steps, f"{name}.{count}"
                if count % 3 == 2:  # a trace of this event would shift the index of the next one
                    with suppress(LookupError):
                        machine.update(self._event(REFUSED))
                machine.update(self._event(value))
                self.saved(tenure, began, len(machine.state), value)
                if self.wants_to_trim():
                    machine.snapshot()
                    scheduler.returned("took a snapshot", "trims")
                if self.random.random() < 0.3:
                    began = scheduler.steps
                    machine.transact(lambda transaction: len(transaction.state))
                    self.owners.confirmed(tenure, began)

    def read(self):
        at_least = self.values.last_index
        if self._registry is None:
            with wal.open(self.open_store(), "r") as log:
                self.check_current("stale", log.last_index, at_least)
        else:
            with wal.open_reader(self.open_store(), registry=self._registry) as reader:
                found = reader.read_all()
            covered = found.snapshot.index if found.snapshot else 0
            self.check_current("short-read", covered + len(found.entries), at_least)

    def check(self):
        with self._open() as machine:
            self.values.check_final(dict(enumerate(machine.state, 1)))

    def _event(self, value):
        return value.encode() if self._registry is None else wal.Entry(wal.NEXT, value.encode())

    def _open(self):
        options = {"registry": self._registry, "keep_events": False, "background_snapshots": False}
        return wal.StateMachine(self.open_store(), apply_carelessly, [], **options)
