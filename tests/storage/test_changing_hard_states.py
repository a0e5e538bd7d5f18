"""
Random histories of a storage whose hard state gains and loses ``committed``, compared with a plain model.

Each run of the program has one class, and is killed. What it leaves must open as the model says with any other class.
"""

import random
from dataclasses import dataclass, field, replace

import wal
from support.positions import registry, snapshot
from wal import CommitState
from wal.testing import SimulatedDisk

NAMES = "CommitState", "Plain", "Nested", "Field", "Both", "Property"
NEVER = 10**9


def version(name, *keys):
    """Declare a class whose upgrades put the commit index in ``line``, and under ``keys``."""

    def upgrade(old):
        return dict.fromkeys(["line", *keys], old["line"] if "line" in old else old["committed"])

    return wal.stored_as(name, upgrades={each: upgrade for each in NAMES if each != name})


@version("Plain")
@dataclass
class Plain(wal.JSONRecord, wal.HardState):
    line: int = 0


@version("Nested")
@dataclass
class Nested(Plain):
    broker: dict[str, int] = field(default_factory=lambda: {"committed": NEVER}, kw_only=True)


@version("Field", "committed")
@dataclass
class Field(Plain):
    committed: int = 0


@version("Both", "committed")
@dataclass
class Both(Nested):
    committed: int = 0


@version("Property")
@dataclass
class Property(Plain):
    @property
    def committed(self):
        return self.line


JSON_CLASSES = Plain, Nested, Field, Both, Property
COMMITTING = CommitState, Field, Both, Property


def state_of(cls, line):
    return cls(line, line) if cls in (Field, Both) else cls(line)


@dataclass(frozen=True)
class Model:
    snapshot: int = 0
    line: int = 0
    entries: tuple = ()

    @property
    def last(self):
        return self.snapshot + len(self.entries)

    def covered_to(self, index):
        return replace(self, snapshot=index, entries=self.entries[index - self.snapshot :])


class History:
    """A step changes ``model`` before each call, so that a kill during that call finds the old model or the new one."""

    def __init__(self, seed):
        self.rng, self.disk, self.model = random.Random(seed), SimulatedDisk(), Model()
        self.cls = self.rng.choice([CommitState, CommitState, *JSON_CLASSES])
        self.options = {"segment_bytes": 4096, "save_marks": self.rng.random() < 0.7}
        self.options["packed"] = self.options["save_marks"] and self.rng.random() < 0.3
        self.is_unjudged = False  # whether only the property can tell if a marker past the last entry is committed
        self.ignored = 0  # the index of an uncommitted marker
        self.refusals, self.used = 0, set()

    def open(self, disk, cls):
        options = self.options | {"registry": registry(cls), "replace": cls in COMMITTING, "fs": disk}
        storage, found = wal.open_storage(disk.top / "log", **options)
        index = found.snapshot.index if found.snapshot else 0
        assert found.snapshot in (None, snapshot(index))
        model = Model(index, found.state.committed if cls is CommitState else found.state.line, (*found.entries,))
        assert (storage.snapshot_index, storage.last_index) == (index, model.last)
        assert storage.entries(model.last + 1) == []
        return storage, model

    def check(self, disk, cls, models, was_unjudged=False):
        """Return whether a class opens the storage. It may be refused only for the loss of the property."""
        try:
            storage, found = self.open(disk.killed(), cls)
        except wal.RecordDecodeError as error:
            assert self.is_unjudged or was_unjudged
            assert Property in self.used and cls not in COMMITTING and "save an entry" in str(error)
            return False
        storage.close()
        assert found in models
        return True

    def play(self):
        for _ in range(4):
            self.used.add(self.cls)
            with self.open(self.disk, self.cls)[0] as storage:
                for _ in range(self.rng.randint(1, 6)):
                    self.step(storage, self.rng.choice(STEPS))
                self.disk = self.rng.choice([self.disk, self.disk.killed()])
            if self.rng.random() < 0.3:
                self.follow_etcd()
            opens = {cls: self.check(self.disk, cls, [self.model]) for cls in JSON_CLASSES}
            if self.ignored == self.model.last + 1:  # the next entry would reach that marker
                return
            if not opens[cls := self.rng.choice(JSON_CLASSES)]:
                self.refusals, self.cls = self.refusals + 1, Property
                with self.open(self.disk, Property)[0] as storage:
                    self.save(storage)
                assert self.check(self.disk, cls, [self.model])
            self.cls = cls

    def step(self, storage, step):
        disk, kills, before, was_unjudged = self.disk, [], self.model, self.is_unjudged
        disk.before_change = lambda what: self.rng.random() < 0.1 and kills.append(disk.killed())
        step(self, storage)
        disk.before_change = lambda what: None
        for killed in kills[-1:] if self.options["save_marks"] else ():  # otherwise a save is not atomic
            self.check(killed, self.rng.choice(JSON_CLASSES), [before, self.model], was_unjudged)

    def save(self, storage):
        model, rng = self.model, self.rng
        entries = [wal.Entry(model.last + n, rng.randbytes(rng.choice([5, 3000]))) for n in range(1, rng.randint(2, 4))]
        line = rng.randint(max(model.line, model.snapshot, 1), entries[-1].index)
        self.model = replace(model, line=line, entries=(*model.entries, *entries))
        storage.save(state_of(self.cls, line), entries)
        self.is_unjudged = False

    def snapshot(self, storage):
        limit = self.model.line if self.cls in COMMITTING else self.model.last
        if (limit := min(limit, self.model.last)) > self.model.snapshot:
            self.model = self.model.covered_to(self.rng.choice([limit, self.model.snapshot + 1]))
            storage.save_snap(snapshot(self.model.snapshot))

    def install(self, storage):
        """Save a snapshot from another node, or an import."""
        if self.cls in COMMITTING or not self.model.entries:
            index = max(self.model.line, self.model.last if self.rng.random() < 0.7 else 0, self.model.snapshot)
            index += self.rng.choice([1, 1, 7])
            self.model = Model(index, index)
            self.is_unjudged |= not self.options["save_marks"] or self.cls not in COMMITTING
            storage.save_snap(snapshot(index), state_of(self.cls, index))

    def idle(self, storage):
        """Save only hard states after a snapshot of all entries, until ``release`` restarts the log to free them."""
        if (last := self.model.last) and not self.ignored:
            self.disk.before_change = lambda what: None
            storage.save_state(state_of(self.cls, last))
            if last > self.model.snapshot:
                storage.save_snap(snapshot(last))
            for number in range(600 if self.cls is CommitState else 250):
                storage.submit(state_of(self.cls, last + 1 - number % 2), None)
            storage.sync()
            self.model = Model(last, last)
            self.is_unjudged |= not self.options["save_marks"]
            storage.release(snapshot(last))

    def release(self, storage):
        storage.release()

    def truncate_after(self, storage):
        model = self.model
        if model.entries:
            last = self.rng.randint(max(model.line, model.snapshot), model.last)
            self.model = replace(model, entries=model.entries[: last - model.snapshot])
            storage.truncate_after(last)

    def truncate_before(self, storage):
        storage.truncate_before(max(storage.first_index, self.model.snapshot + self.rng.randint(0, 1)))

    def follow_etcd(self):
        """Save a leader's marker, and then the state that commits it, unless the process dies in between."""
        model, cls, path = replace(self.model, line=self.model.last), self.cls, self.disk.top / "log"
        if cls not in COMMITTING or self.ignored or not model.line or CommitState(model.line).marshal()[-1:] == b"\n":
            return
        options = {"registry": registry(cls), "replace": True, "fs": self.disk} | self.options
        with wal.read_wal(path, wal.SnapshotMarker(model.snapshot), **options)[0] as log:
            log.save(state_of(cls, model.line), [entry := wal.Entry(model.last + 1, bytes(self.rng.choice([1, 5000])))])
            self.model = model = replace(model, entries=(*model.entries, entry))
            is_committed = self.rng.random() < 0.5
            index = model.last + self.rng.choice([1, 3 if is_committed else NEVER // 2])
            log.save_snap(snapshot(index))
            if is_committed:
                log.save_state(state_of(cls, index))
                self.model = Model(index, index)
            else:
                self.ignored = index
        self.is_unjudged = True


STEPS = [
    *[History.save, History.snapshot, History.release] * 3,
    *[History.install, History.truncate_after, History.truncate_before] * 2,
    History.idle,
]


def test_recovery_takes_the_same_snapshot_whichever_class_the_hard_state_has(effort):
    refusals = 0
    for seed in range(effort(quick=16, full=1000, deep=10_000)):
        history = History(seed)
        try:
            history.play()
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
        refusals += history.refusals
    assert refusals
