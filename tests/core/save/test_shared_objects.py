"""A snapshot is a tree, so a mutable object that it references twice would come back as two."""

import asyncio
import copy
import pickle
import zlib
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field, make_dataclass
from itertools import count
from typing import Any

import attrs
import msgspec
import pydantic
import pytest

import wal
from support.commands import run
from support.either_api import done, entered
from support.interrupts import Interrupt
from support.positions import rows
from wal._values.encoding import ValueEncoder

LIBRARIES = "dataclass", "attrs", "Struct", "model"
each_library = pytest.mark.parametrize("library", LIBRARIES)
only_storages = pytest.mark.parametrize("kind", ["directory", "store"])


def define(library, name, fields, *, frozen=False, is_marker=False, hook=None):
    """Make a class of which each field has a default. ``fields`` gives the type and the factory of each."""
    bases = (wal.JSONRecord, wal.Snapshot) if is_marker else ()
    if library == "model":
        fields = {key: (kind, pydantic.Field(default_factory=make)) for key, (kind, make) in fields.items()}
        validators = {"link": pydantic.model_validator(mode="after")(lambda self: hook(self) or self)} if hook else {}
        options = {"__base__": (*bases, pydantic.BaseModel), "__cls_kwargs__": {"frozen": frozen}}
        return pydantic.create_model(name, __validators__=validators, **options, **fields)
    hooks = {"__attrs_post_init__" if library == "attrs" else "__post_init__": hook} if hook else {}
    if library == "attrs":
        fields = {key: attrs.field(type=kind, factory=make) for key, (kind, make) in fields.items()}
        return attrs.make_class(name, fields, bases or (object,), hooks, frozen=frozen, slots=True)
    declare = field if library == "dataclass" else msgspec.field
    fields = [(key, kind, declare(default_factory=make)) for key, (kind, make) in fields.items()]
    if library == "dataclass":
        return make_dataclass(name, fields, bases=bases, namespace=hooks, frozen=frozen)
    cls = msgspec.defstruct(name, fields, bases=(*bases[:1], msgspec.Struct), namespace=hooks, frozen=frozen)
    return wal.Snapshot.register(cls) if is_marker else cls


def journal(library, *, frozen=False, by_key=False, hook=None):
    """Return the classes of a call, and of a state that has it in its history and among its open calls."""
    call = define(library, "Call", {"id": (int, int), "output": (str, str)}, frozen=frozen)
    fields = {"index": (int, int), "history": (list[call], list), "waiting": (dict[int, int if by_key else call], dict)}
    return call, define(library, "Memory", fields, is_marker=True, hook=hook)


def link(memory):
    memory.waiting = {each.id: each for each in memory.history if not each.output}


def holding(annotation):
    return define("dataclass", "Memory", {"index": (int, int), "items": (annotation, list)}, is_marker=True)


def recovered_marker(place, cls):
    place.close()
    storage, recovered = wal.open_storage(place.location, registry=wal.RecordRegistry(snapshot=cls))
    storage.close()
    return recovered.marker


BOTH_PLACES = r"a Call is referenced twice.* at Memory\.history\[\.\.\.\] and Memory\.waiting\[\.\.\.\]"


# ------------------------------------------------------------------------------------------------- refusals


@pytest.mark.one_quick_case
@each_library
def test_a_marker_with_a_shared_object_is_refused_with_both_places(place, library):
    call_class, cls = journal(library)
    (log := place.open(registry=wal.RecordRegistry(snapshot=cls))).save(None, rows(1, 1))
    memory = cls(index=1, history=[call := call_class(id=7)], waiting={7: call})
    with place.refuses(BOTH_PLACES, wal.RecordTypeError):
        log.save_snap(memory)
    with place.refuses(BOTH_PLACES, wal.RecordTypeError):
        log.save_snap(wal.SnapshotData(1, b"data"), marker=memory)


@pytest.mark.one_quick_case
@only_storages
@each_library
@pytest.mark.parametrize("way", ["by key", "copy.deepcopy", "a frozen class", "__post_init__ or a validator"])
def test_each_way_out_gives_back_the_state(place, library, way):
    call_class, cls = journal(library)
    with pytest.raises(wal.RecordTypeError, match=way):
        cls(history=[call := call_class()], waiting={0: call}).marshal()

    is_linked = "validator" in way
    call_class, cls = journal(library, frozen="frozen" in way, by_key=way == "by key", hook=link if is_linked else None)
    call = call_class(id=7)
    second = {"by key": 0, "copy.deepcopy": copy.deepcopy(call)}.get(way, call)
    (log := place.open(registry=wal.RecordRegistry(snapshot=cls))).save(None, rows(1, 1))
    log.save_snap(memory := cls(index=1, history=[call], waiting={7: second}))
    assert (back := recovered_marker(place, cls)) == memory
    assert (back.waiting[7] is back.history[0]) == is_linked


@pytest.mark.parametrize(
    ("mutable", "immutable"), [(list[int], tuple[int, ...]), (dict[str, int], frozendict[str, int])]
)
def test_a_shared_container_may_become_an_immutable_one(mutable, immutable):
    content = [1] if mutable == list[int] else {"a": 1}
    with pytest.raises(wal.RecordTypeError, match="a tuple or a frozendict"):
        holding(list[mutable])(1, [mutable(content)] * 2).marshal()
    marker = (cls := holding(list[immutable]))(1, [immutable(content)] * 2)
    assert cls.unmarshal(marker.marshal()) == marker


@each_library
def test_the_data_of_a_large_state_is_refused_too(library):
    call_class, cls = journal(library)
    memory, codec = cls(history=[call := call_class()], waiting={0: call}), wal.JSON(cls)
    for encode in codec.encode, cls.marshal, lambda state: codec.encode_many([cls(), cls(), state]):
        with pytest.raises(wal.RecordTypeError, match=BOTH_PLACES):
            encode(memory)


@pytest.mark.one_quick_case
@each_library
@pytest.mark.parametrize("api", [wal, wal.aio], ids=["blocking", "asyncio"])
@pytest.mark.parametrize("is_json", [True, False], ids=["JSON", "default"])
def test_a_machine_takes_no_snapshot_while_a_call_is_shared(backend, library, api, is_json, caplog):
    call_class, _ = journal(library)
    cls = define(library, "Memory", {"history": (list[call_class], list), "waiting": (dict[int, call_class], dict)})

    def apply(memory, event):
        if event == b"call":
            memory.history.append(call := call_class(id=7))
            memory.waiting[7] = call
        else:
            memory.waiting.pop(7).output = "sent"

    async def main():
        options = {"state_codec": wal.JSON(cls)} if is_json else {}
        async with entered(api.StateMachine(backend(), apply, cls(), **options)) as machine:
            await done(machine.update(b"call"))
            with pytest.raises(wal.RecordTypeError, match=BOTH_PLACES):
                await done(machine.snapshot())
            await done(machine.update(b"result"))
            await done(machine.snapshot())
        with wal.StateMachine(backend(), apply, cls(), **options) as machine:
            assert machine.state == cls(history=[call_class(id=7, output="sent")])

    asyncio.run(main())
    assert "referenced twice" in caplog.text  # from the check after the first event


@dataclass(frozen=True)
class Plan:
    tags: list[str]


class Chat(pydantic.BaseModel, extra="allow"):
    turns: deque[list[str]] = deque()
    old: str = pydantic.Field("", deprecated=True)


@dataclass
class Idle:
    pass


def in_extras(shared):
    return [Chat(notes=shared, more=shared)]


def in_one_deque(shared):
    (chat := Chat()).turns += [shared, shared]
    return [chat]


@pytest.mark.filterwarnings("ignore:deprecated:DeprecationWarning")
@pytest.mark.parametrize(
    ("annotation", "make", "places"),
    [
        (list[Plan], lambda shared: [Plan(shared)] * 2, r"(Memory.items\[...\].tags( and )?){2}"),
        (list[Plan | Idle], lambda shared: [Plan(shared), Idle(), Plan(shared)], r"(\S+\.tags( and )?){2}"),
        (Any, lambda shared: {"a": [shared], "b": shared}, r"Memory.items\[...\] and Memory.items\[...\]\[...\]"),
        (list[set[str]], lambda shared: [set(shared)] * 2, r"Memory.items\[...\] and Memory.items\[...\]"),
        (list[Chat], lambda _: [chat := Chat(), chat.model_copy()], r"(\S+\.turns( and )?){2}"),
        (list[Chat], in_one_deque, r"(\S+\.turns\[...\]( and )?){2}"),
        (list[Chat], in_extras, r"(\S+\.model_extra\[...\]( and )?){2}"),
    ],
    ids=["frozen", "union", "untyped", "set", "deque", "in a deque", "extras"],
)
def test_sharing_is_found_at_any_depth(annotation, make, places):
    with pytest.raises(wal.RecordTypeError, match=f"referenced twice.* at {places}"):
        holding(annotation)(1, make(["secret"])).marshal()


def test_an_object_is_found_if_only_the_state_references_it():
    """The search passes over objects that have few references."""
    marker = holding(list[list[int]])(1, [[number] for number in range(50)])
    marker.marshal()
    marker.items.append(marker.items[20])
    with pytest.raises(wal.RecordTypeError, match="referenced twice"):
        marker.marshal()


@dataclass(unsafe_hash=True)
class Job:
    id: int
    state: str = field(default="open", hash=False)


def test_a_member_of_a_frozen_set_counts_too():
    with pytest.raises(wal.RecordTypeError, match="a Job is referenced twice"):
        holding(tuple[Job, frozenset[Job]])(1, (job := Job(1), frozenset([job]))).marshal()


def test_a_set_that_is_linked_again_may_come_back_in_another_order():
    def link_open(memory):
        memory.open = {each for each in memory.jobs if each.state == "open"}

    fields = {"index": (int, int), "jobs": (list[Job], list), "open": (set[Job], set)}
    memory = (cls := define("dataclass", "Memory", fields, is_marker=True, hook=link_open))(1, [*map(Job, range(200))])
    for job in memory.jobs[:190]:
        memory.open.remove(job)
        job.state = "done"
    back = cls.unmarshal(memory.marshal())
    assert back == memory and [*back.open] != [*memory.open]


def test_the_members_of_a_linked_set_may_have_one_hash():
    def link_open(memory):
        memory.open = {memory.jobs[1], memory.jobs[0]}

    fields = {"index": (int, int), "jobs": (list[Job], list), "open": (set[Job], set)}
    memory = (cls := define("dataclass", "Memory", fields, is_marker=True, hook=link_open))(
        1, [Job(1, "a"), Job(1, "b")]
    )
    memory.open = set(memory.jobs)
    assert cls.unmarshal(memory.marshal()) == memory


def test_a_hook_that_links_only_some_places_does_not_hide_the_others():
    call_class, cls = journal("dataclass", hook=link)
    with pytest.raises(wal.RecordTypeError, match=r"Memory.history\[...\] and Memory.history"):
        cls(1, [call_class(1), *[call_class(2, "sent")] * 2]).marshal()


# ----------------------------------------------------------------------------------------- what may be shared


class Tool(pydantic.BaseModel, frozen=True, extra="allow"):
    name: str = pydantic.Field("search", deprecated=True)
    _calls: list[str] = pydantic.PrivateAttr(default_factory=list)


@pytest.mark.filterwarnings("ignore:deprecated:DeprecationWarning")
@pytest.mark.parametrize(("annotation", "shared"), [(Plan | Idle, Idle()), (Tool, Tool(limit=3))])
def test_an_object_with_nothing_to_change_may_be_shared(annotation, shared):
    marker = (cls := holding(list[annotation]))(1, [shared] * 2)
    assert cls.unmarshal(marker.marshal()) == marker


@dataclass
class Board(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    rows: list[list[int]] = field(default_factory=lambda: [[0]] * 2)


class Wrapper:
    encode, decode = staticmethod(Board.marshal), Board.unmarshal


@pytest.mark.parametrize("codec", [wal.JSON(Board), Wrapper()], ids=["JSON", "wrapped"])
def test_values_jobs_and_events_may_share_objects_whatever_their_class(tmp_path, codec):
    with wal.open(tmp_path / "log", codec=codec) as log:
        log.append(Board())
        log.extend([Board()] * 3)
        assert [value for _, value in log.read()] == [Board()] * 4
    with wal.Queue(tmp_path / "queue", codec=codec) as queue:
        queue.put(Board())
    with wal.StateMachine(
        tmp_path / "machine", lambda count, _: count + 1, 0, codec=codec, state_codec=None
    ) as machine:
        machine.update(Board())
    for each in codec, pickle.loads(pickle.dumps(codec)):
        with pytest.raises(wal.RecordTypeError, match="referenced twice"):
            each.encode(Board())


def test_a_snapshot_is_checked_while_values_are_encoded(tmp_path):
    def values():
        with pytest.raises(wal.RecordTypeError, match="referenced twice"):
            storage.save_snap(Board(1))
        yield b"value"

    storage, _ = wal.open_storage(tmp_path / "storage", registry=wal.RecordRegistry(snapshot=Board))
    with storage, wal.open(tmp_path / "log") as log:
        assert len(log.extend(values())) == 1


def test_an_interrupted_append_leaves_the_check_on():
    encoder = ValueEncoder(wal.JSON(Board), 1000, "the limit")
    encoder.encode(Board())
    for number in count(1):
        with suppress(KeyboardInterrupt), Interrupt(number) as interrupt:
            encoder.encode(Board())
        with pytest.raises(wal.RecordTypeError, match="referenced twice"):
            Board().marshal()
        if interrupt.missed:
            break


def test_the_blank_marker_of_a_machine_may_share_its_defaults(backend):
    registry = wal.RecordRegistry(snapshot=Board)
    with wal.StateMachine(backend(), lambda count, _: count + 1, 0, registry=registry) as machine:
        machine.update(wal.Entry(wal.NEXT, b"event"))
        machine.snapshot()
    with wal.StateMachine(backend(), lambda count, _: count, 0, registry=registry) as machine:
        assert machine.state == 1


def test_an_entry_and_a_hard_state_may_also_be_snapshots(place):
    reset, position = (make_dataclass("Board", [], bases=(Board, base)) for base in (wal.LogEntry, wal.HardState))
    (log := place.open(registry=wal.RecordRegistry(entry=reset, state=position))).save(position(5), [reset(1)])
    assert (log.state, log.entries()) == (position(5), [reset(1)])
    assert reset(1).size() == log.entries()[0].size()


def test_a_hard_state_may_marshal_a_snapshot_that_it_holds(place):
    @dataclass
    class Position(wal.HardState):
        committed: int = 0
        board: Board = field(default_factory=Board)

        def marshal(self):
            return self.committed.to_bytes(8) + self.board.marshal()

        @classmethod
        def unmarshal(cls, data):
            return cls(int.from_bytes(data[:8]), Board.unmarshal(data[8:]))

    (log := place.open(registry=wal.RecordRegistry(state=Position))).save(Position(1), rows(1, 1))
    log.save_snap(wal.SnapshotData(1, b"state"), Position(1))
    assert log.state == Position(1)


def test_an_entry_may_marshal_a_snapshot_that_it_holds(place):
    @dataclass
    class Archived(wal.LogEntry):
        index: int
        board: Board

        def marshal(self):
            return self.index.to_bytes(8) + self.board.marshal()

        @classmethod
        def unmarshal(cls, data):
            return cls(int.from_bytes(data[:8]), Board.unmarshal(data[8:]))

    (log := place.open(registry=wal.RecordRegistry(entry=Archived))).save(None, [Archived(wal.NEXT, Board())])
    assert log.entries() == [Archived(1, Board())]


# -------------------------------------------------------------------------------------------- stored markers


class Compressed:
    def marshal(self):
        return zlib.compress(super().marshal())

    @classmethod
    def unmarshal(cls, data):
        return super().unmarshal(zlib.decompress(data))


@pytest.mark.one_quick_case
@pytest.mark.parametrize("index", [0, 2], ids=["first marker", "snapshot"])
@pytest.mark.parametrize("mixins", [(), (Compressed,)], ids=["JSON", "own marshal"])
def test_a_stored_marker_is_never_refused(tmp_path, monkeypatch, mixins, index):
    """Its upgrade puts one list in two places."""
    bases, path = (*mixins, wal.JSONRecord, wal.Snapshot), tmp_path / "log"
    old = make_dataclass("Board", [("index", int, 0)], bases=bases)
    new = make_dataclass("Board", [], bases=(*mixins, Board))
    wal.stored_as("Board.2", upgrades={"Board": lambda old: new(old["index"])})(new)
    with wal.open_storage(path, registry=wal.RecordRegistry(snapshot=old))[0] as storage:
        storage.save(None, rows(1, 3))
        if index:
            storage.save_snap(old(index))

    monkeypatch.setattr(wal, "REGISTRY", registry := wal.RecordRegistry(snapshot=new), raising=False)
    with wal.Replicator(path, replica := (tmp_path / "replica").as_uri()) as replicator:
        replicator.sync()
    wal.restore(replica, tmp_path / "restore", registry=registry)
    assert run("verify", path, "--registry", "wal:REGISTRY")[0] == 0
    for command in "copy", "salvage":
        assert run(command, path, tmp_path / command, "--registry", "wal:REGISTRY")[0] == 0
    for name in "log", "copy", "salvage", "restore":
        storage, recovered = wal.open_storage(tmp_path / name, registry=registry)
        with storage:
            assert (recovered.marker, recovered.entries) == (new(index) if index else None, rows(index + 1, 3))
            storage.truncate_before(index + 1)
