"""A log opens with the next version of its record classes."""

import json
import pickle
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from functools import cached_property
from typing import Generic, TypeVar

import attrs
import pytest

import wal
from support.formats import BOTH_FORMATS

pytestmark = BOTH_FORMATS


def record(name, base, *fields, **body):
    return make_dataclass(name, fields, bases=(wal.JSONRecord, base), namespace=body)


Posted = record("Posted", wal.LogEntry, ("index", int), ("amount", int))
Debit = record("Debit", wal.LogEntry, ("index", int), ("cents", int))


def upgrade(old):
    cents = old.pop("amount") * 100
    return Debit(old["index"], -cents) if cents < 0 else {"cents": cents, **old}


@wal.stored_as("Credit", upgrades={"Posted": upgrade})
@dataclass
class Credit(wal.JSONRecord, wal.LogEntry):
    index: int
    cents: int


def write_posted(path):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Posted)) as log:
        log.save(None, [Posted(1, 5), Posted(2, -6), Posted(3, 7)])


def test_every_way_to_read_upgrades_entries(path):
    write_posted(path)
    registry, expected = wal.RecordRegistry(entry=Credit | Debit), [Credit(1, 500), Debit(2, 600), Credit(3, 700)]
    log, _, _, entries = wal.read_wal(path, registry=registry)
    with log:
        log.save(None, [Credit(4, 1)])
        assert entries == log.entries(1, 4) == expected
    assert wal.WALReader(path, registry=registry).entry(2) == expected[1]
    with wal.WALReader(path, registry=registry).follow() as follower:
        found = [each.value for each in follower.poll() if each.type is wal.RecordType.ENTRY]
    assert found == [*expected, Credit(4, 1)]
    assert Credit.unmarshal(Posted(2, -6).marshal()) == Debit(2, 600)


def test_an_upgrade_must_keep_the_index(path):
    write_posted(path)
    cls = wal.stored_as("New", upgrades={"Posted": lambda old: {}})(record("New", wal.LogEntry, ("index", int, 1)))
    with pytest.raises(wal.RecordDecodeError, match="must keep the index"):
        wal.read_wal(path, registry=wal.RecordRegistry(entry=cls))


def test_a_decoding_error_names_the_entry_the_stored_class_and_the_remedy(path):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Debit | Posted)) as log:
        log.save(None, [Debit(1, 1), Posted(2, 1), Debit(3, 1)])
    with pytest.raises(wal.RecordDecodeError, match=r"entry 2 cannot be read: it was stored as Posted, .*stored_as"):
        wal.read_wal(path, registry=wal.RecordRegistry(entry=Debit))
    with pytest.raises(wal.RecordDecodeError, match=r"stored as Debit, .* Pass the registry"):
        wal.read_wal(path)


@pytest.mark.parametrize(
    ("base", "first_field"), [(wal.Snapshot, "index"), (wal.HardState, "committed"), (wal.LogEntry, "index")]
)
@pytest.mark.parametrize(("name", "new_name"), [("Totals", "Totals.2"), ("Totals.2", "Totals.3")])
def test_the_error_for_a_new_field_advises_a_new_stored_name_before_a_default(base, first_field, name, new_name):
    old = wal.stored_as(name)(record("Totals", base, (first_field, int)))
    new = wal.stored_as(name)(record("Totals", base, (first_field, int), ("fees", int)))
    with pytest.raises(ValueError, match="missing required field `fees`") as caught:
        new.unmarshal(old(1).marshal())
    before, decorator, after = str(caught.value).partition(f'@wal.stored_as("{new_name}", upgrades={{"{name}": ...}})')
    assert decorator and "default" not in before
    assert "If a field is new, you can give it a default" in after


def write_defaults(path):
    storage, _ = wal.open_storage(path)
    with storage:
        storage.save(wal.CommitState(2), [wal.Entry(1), wal.Entry(2)])
        storage.save_snap(wal.SnapshotData(1, b"state"))


def test_the_default_state_and_marker_can_become_json_classes(path):
    write_defaults(path)
    state = record("Progress", wal.HardState, ("committed", int, 0), ("term", int, 1))
    marker = record("Checkpoint", wal.Snapshot, ("index", int, 0), ("keys", int, 0))
    registry = wal.RecordRegistry(state=state, snapshot=marker)
    storage, recovered = wal.open_storage(path, registry=registry)
    with storage:
        assert (recovered.state, recovered.snapshot.data, recovered.entries) == (state(2, 1), b"state", [wal.Entry(2)])
        storage.save_state(state(2, 5))
        storage.save_snap(wal.SnapshotData(2), marker=marker(2, 9))
    assert wal.valid_snapshots(path, registry=registry)[-2:] == [marker(1), marker(2, 9)]


def test_a_commit_index_under_another_name_needs_an_upgrade(path):
    def define():
        return record("Vote", wal.HardState, ("commit", int, 0), committed=property(lambda self: self.commit))

    write_defaults(path)
    with pytest.raises(wal.RecordDecodeError, match=r'upgrades=\{"CommitState"'):
        wal.read_wal(path, registry=wal.RecordRegistry(state=define()))
    vote = wal.stored_as("Vote", upgrades={"CommitState": lambda old: {"commit": old["committed"]}})(define())
    with wal.WAL.open(path, registry=wal.RecordRegistry(state=vote)) as log:
        assert log.state == vote(2)


def test_a_state_with_the_defaults_is_recovered_and_limits_no_snapshot(path):
    for index, default in enumerate([4, 16, 32], 1):
        settings = record("Settings", wal.HardState, ("shards", int, default))
        storage, recovered = wal.open_storage(path, registry=wal.RecordRegistry(state=settings))
        with storage:
            assert (recovered.state, recovered.entries) == (settings(4), [])
            storage.save(settings() if index == 1 else None, [wal.Entry(index)])
            storage.save_snap(wal.SnapshotData(index))
    with wal.WAL.open(path, registry=storage.registry) as log:
        log.save(log.state, [wal.Entry(4)])
    assert wal.valid_snapshots(path, registry=log.registry)[-1].index == 3


def test_a_default_that_an_old_state_received_is_saved_with_it(path):
    for fields in [], [("shards", int, 4)], [("shards", int, 16)]:
        settings = record("Settings", wal.HardState, ("runs", int, 0), *fields)
        log, _, state, _ = wal.read_wal(path, registry=wal.RecordRegistry(state=settings), create=True)
        with log:
            state.runs += 1
            log.save_state(state)
    assert state == settings(3, 4)


def test_a_class_that_was_defined_again_is_told_apart(path):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Debit)) as log:
        with pytest.raises(wal.RecordTypeError, match="another class of the same name"):
            log.save(None, [record("Debit", wal.LogEntry, ("index", int))(1)])


class Pickled(wal.LogEntry):
    def __init__(self, index, key, value):
        self.index, self.key, self.value = index, key, value

    def marshal(self):
        return pickle.dumps(self)

    @classmethod
    def unmarshal(cls, data):
        return pickle.loads(data)


@dataclass(eq=False)
class Tagged(wal.LogEntry):
    index: int
    tags: set
    secret: list = field(default_factory=list, repr=False)

    def marshal(self):
        return json.dumps([self.index, [*self.tags], self.secret]).encode()

    @classmethod
    def unmarshal(cls, data):
        index, tags, secret = json.loads(data)
        return cls(index, {*tags}, [each.lower() for each in secret])


def test_equal_records_may_have_other_bytes(path):
    numpy = pytest.importorskip("numpy")  # not installed under Wine
    cycle, sparse = [], set(range(100))
    cycle.append(cycle)
    sparse -= set(range(100)) - {1, 8, 64}
    values = [7, sparse, cycle, numpy.arange(3), float("nan"), {Pickled(0, "key", None)}]
    for cls, entries in [
        (Pickled, [Pickled(index, "value", each) for index, each in enumerate(values, 1)]),
        (Tagged, [Tagged(1, sparse)]),
    ]:
        with wal.WAL.create(path / cls.__name__, registry=wal.RecordRegistry(entry=cls)) as log:
            for entry in entries:
                assert cls.unmarshal(entry.marshal()).marshal() != entry.marshal()
                log.save(None, [entry])


def test_a_loss_in_a_custom_format_names_the_field(path):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Tagged)) as log:
        with pytest.raises(wal.RecordTypeError, match=r"Tagged\.secret\[0\] would be read back as another str\. Check"):
            log.save(None, [Tagged(1, set(), ["HUNTER2"])])


@pytest.mark.parametrize("decorate", [dataclass, dataclass(eq=False), attrs.define(slots=False)])
@pytest.mark.parametrize(("name", "value"), [("ttl", 60), ("counts", {1: 2})])
def test_a_loss_that_the_bytes_do_not_show_is_refused(path, decorate, name, value):
    @decorate
    class Put(wal.LogEntry):
        index: int
        hits: int = (
            attrs.field(default=0, eq=False) if "attr" in decorate.__module__ else field(default=0, compare=False)
        )
        counts: object = None
        ttl: int = 0

        def marshal(self):
            return json.dumps([self.index, self.counts]).encode()

        @classmethod
        def unmarshal(cls, data):
            index, counts = json.loads(data)
            return cls(index, counts=counts)

    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Put)) as log:
        log.save(None, [Put(1, hits=3, counts=(1, 2))])
        with pytest.raises(wal.RecordTypeError, match=rf"Put\.{name} would be read back as"):
            log.save(None, [Put(index, hits=3, **{name: value}) for index in (2, 3)])
        assert log.last_index == 1


def test_a_cache_is_not_a_loss(path):
    class Tick(wal.LogEntry):
        def __init__(self, index):
            self.index, self._data = index, None

        @cached_property
        def text(self):
            return str(self.index)

        def marshal(self):
            self._data = self.text.encode()
            return self._data

        @classmethod
        def unmarshal(cls, data):
            return cls(int(data))

    tick = Tick(1)
    tick._seen = True
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Tick)) as log:
        log.save(None, [tick])
        tick.index, tick.note = 2, "lost"
        del tick.text
        with pytest.raises(wal.RecordTypeError, match=r"Tick\.note would"):
            log.save(None, [tick])


def test_a_generic_entry_class_has_a_way_out():
    T = TypeVar("T")

    @dataclass
    class Put(wal.JSONRecord, wal.LogEntry, Generic[T]):
        index: int
        value: T

    class Price(Put[Decimal]):
        pass

    with pytest.raises(wal.RecordTypeError, match=r"register a subclass: class Concrete\(Put\["):
        wal.RecordRegistry(entry=Put[Decimal])
    assert Price.unmarshal(Price(1, Decimal(2)).marshal()) == Price(1, Decimal(2))


def test_a_state_of_another_class_is_refused_with_the_registry_that_reads_it(path):
    old, new = (record(name, wal.HardState, ("committed", int, 0)) for name in ("Vote", "Ballot"))
    with wal.WAL.create(path, registry=wal.RecordRegistry(state=old)) as log:
        log.save(old(1), [wal.Entry(1)])
    with pytest.raises(wal.RecordDecodeError, match="a registry with Vote in place of Ballot"):
        wal.read_wal(path, registry=wal.RecordRegistry(state=new))


def test_a_commit_state_is_not_read_as_a_class_that_changes_its_number(path):
    @dataclass
    class Vote(wal.JSONRecord, wal.HardState):
        committed: int = 0
        last: int = 0

        def __post_init__(self):
            self.committed = min(self.committed, self.last)

    with wal.WAL.create(path) as log:
        log.save(wal.CommitState(1), [wal.Entry(1)])
    with pytest.raises(wal.RecordDecodeError, match="Vote cannot be built from `committed`"):
        wal.read_wal(path, registry=wal.RecordRegistry(state=Vote))


def test_an_unreadable_entry_whose_index_is_no_number_is_refused(path):
    class Foreign(wal.Entry):
        def marshal(self):
            return b'{"Posted":{"index":"first","amount":5}}'

        @classmethod
        def unmarshal(cls, data):
            return cls(1)

    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Foreign)) as log:
        log.save(None, [Foreign(1)])
    with pytest.raises(wal.RecordDecodeError, match="index"):
        wal.read_wal(path, registry=wal.RecordRegistry(entry=Posted))
