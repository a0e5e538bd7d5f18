"""A cycle is refused before an encoder follows it. The tests run in a child with little memory and time."""

import asyncio
import contextlib
import dataclasses
import enum
import random
import signal
import sys
import traceback
import tracemalloc
from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property, wraps
from pathlib import Path
from typing import Any, NamedTuple, TypedDict

import attrs
import msgspec
import pydantic
import pytest

import wal
import wal.aio
from support.either_api import done, entered
from support.processes import in_child
from wal._codec.classes.shapes import shape_of
from wal._codec.exactness.cycles import CycleError, allows_cycle, check_tree
from wal._machine.state import default_codec
from wal._machine.state.default_codec import StateCodec

TEXT = "text " * 20_000
"""An encoder writes this again on each round of a cycle."""


def capped(test):
    """Run a test in a child. A shortcut may swallow the ``MemoryError``, so the peak is checked too."""

    def run(arguments):
        import resource

        if sys.platform == "linux":
            size = int(Path("/proc/self/statm").read_text("ascii").split()[0]) * resource.getpagesize()
            resource.setrlimit(resource.RLIMIT_AS, (size + (1 << 30), resource.RLIM_INFINITY))
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(60)
        tracemalloc.start()
        try:
            if coroutine := test(**arguments):
                asyncio.run(coroutine)
            assert tracemalloc.get_traced_memory()[1] < 30e6
        except BaseException:
            return traceback.format_exc()[-3000:]

    @wraps(test, updated=())
    def in_capped_child(**arguments):
        outcome = in_child(lambda: run(arguments))
        assert outcome == "None", outcome.replace("\\n", "\n") or "the child has crashed or hung"

    return in_capped_child


def refused(match="refers back|cycle"):
    return pytest.raises(wal.RecordTypeError, match=match, check=lambda error: len(str(error)) < 600)


@dataclass
class Node:
    text: str = ""
    link: Any = None


@dataclass(slots=True)
class Slotted:
    text: str = ""
    link: Slotted | None = None


@dataclass
class Mistyped:
    text: str = ""
    link: str | None = None


@attrs.define
class Attrs:
    text: str = ""
    link: Any = None


@attrs.define
class Private:
    _text: str = ""
    link: Any = None


@attrs.define(slots=False)
class Undeclared:
    text: str = ""


@dataclass
class Hybrid(Undeclared):
    text: str = ""
    link: Any = None


class Struct(msgspec.Struct, gc=False):
    text: str = ""
    link: Any = None


class Model(pydantic.BaseModel):
    text: str = ""
    link: Any = None


class Extra(pydantic.BaseModel, extra="allow"):
    text: str = ""


@pydantic.dataclasses.dataclass
class Validated:
    text: str = ""
    link: Any = None


class Pair(NamedTuple):
    first: Any


class Items(list):
    pass


@attrs.frozen(eq=False)
class Key:
    @cached_property
    def table(self):
        return [TEXT, self]


CLASSES = Node, Slotted, Mistyped, Attrs, Private, Undeclared, Hybrid, Struct, Model, Extra, Validated

WAYS = {
    "list": lambda root: [root],
    "tuple": lambda root: (root,),
    "named tuple": Pair,
    "dict": lambda root: {"a": root},
    "frozendict": lambda root: frozendict(a=root),
    "dict subclass": lambda root: OrderedDict(a=root),
    "list subclass": lambda root: Items([root]),
    "enum": lambda root: enum.Enum("Way", {"UP": [root]}).UP,
    "model": lambda root: Model(link=root),
    "many parts": lambda root: [Node(link=[root]) for _ in range(300)],
    "beside a missing field": lambda root: [object.__new__(Slotted), root],
}


def tied(cls, way=lambda root: root):
    root = cls(text=TEXT)
    root.link = way(root)
    return root


def check_all_encoders_refuse(value):
    codec, states = wal.JSON(type(value)), StateCodec(type(value)())
    for encode in (
        codec.encode,
        lambda value: codec.encode_many([value] * 3),
        states.encode,
        lambda value: states.capture(value, 1_000_000),
        states.encode_initial,
        states.convert,
    ):
        with refused():
            encode(value)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("cls", CLASSES)
@capped
def test_a_cycle_is_refused_in_each_kind_of_class(cls):
    check_all_encoders_refuse(tied(cls))


@pytest.mark.one_quick_case
@pytest.mark.parametrize("way", WAYS)
@capped
def test_a_cycle_is_refused_through_each_kind_of_container(way):
    for cls in Node, Private:
        check_all_encoders_refuse(tied(cls, WAYS[way]))


@capped
def test_a_cycle_through_the_cached_property_of_a_key_is_refused():
    key = Key()
    assert key.table
    for cls in Node, Private:
        with refused("cannot be stored"):
            StateCodec(cls()).encode(cls(link={key: 1}))


@dataclass
class Event(wal.JSONRecord, wal.LogEntry):
    body: Any = None
    index: int = wal.NEXT


@dataclass
class Vote(wal.JSONRecord, wal.HardState):
    body: Any = None
    committed: int = 0


@dataclass
class Marker(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    body: Any = None


def loop():
    items = [TEXT]
    items.append(items)
    return items


@capped
def test_a_save_with_a_cycle_writes_nothing(path):
    registry = wal.RecordRegistry(entry=Event, state=Vote, snapshot=Marker)
    with wal.WAL.create(path, registry=registry) as log:
        for state, entries in [
            (None, [Event(loop())]),
            (Vote(loop()), [Event()]),
            (None, [*(Event() for _ in range(30)), Event(loop())]),
            (None, [Event(loop(), index) for index in range(1, 30)]),
        ]:
            with refused("one list refers back to the list around it"):
                log.save(state, entries)
        log.save(Vote(committed=1), [Event("fine")])
        with refused():
            log.save_snap(Marker(1, loop()))
        with wal.Batcher(log) as batcher, refused():
            batcher.save(Event(loop()))
    assert wal.WALReader(path, registry=registry).entries() == [Event("fine", 1)]


@pytest.mark.one_quick_case
@pytest.mark.parametrize("api", [wal, wal.aio])
@capped
async def test_a_value_a_job_and_an_event_with_a_cycle_leave_the_log_usable(api, tmp_path):
    bad, codec = tied(Node), wal.JSON(Node)
    for place in (lambda name: tmp_path / name), (lambda name: (tmp_path / f"stored {name}").as_uri()):
        async with entered(api.open(place("values"), codec=codec)) as log:
            for call, argument in (log.append, bad), (log.extend, [Node(), Node(), bad]):
                with refused():
                    await done(call(argument))
            assert await done(log.append(Node())) == 1
        async with entered(api.Queue(place("jobs"), codec=codec)) as queue:
            with refused():
                await done(queue.put(bad))
            assert await done(queue.put(Node())) == range(1, 2)
        async with entered(api.StateMachine(place("events"), lambda n, _: n + 1, 0, codec=codec)) as machine:
            with refused():
                await done(machine.update(bad))
            with refused():
                await done(machine.transact(lambda tx: [tx.update(Node()), tx.update(bad)]))
            await done(machine.update(Node()))
            assert machine.state == 1


def tie(state, is_tied):
    state.text, state.link = TEXT, state if is_tied else None


@pytest.mark.one_quick_case
@pytest.mark.parametrize("cls", [Slotted, Mistyped, Model])
@capped
def test_a_state_with_a_cycle_has_no_snapshot_until_it_is_gone(backend, cls, caplog):
    with refused():
        wal.StateMachine(backend(), tie, tied(cls), codec=wal.JSON(bool))
    for _ in "start", "restart":
        with wal.StateMachine(backend(), tie, cls(), codec=wal.JSON(bool), snapshot_every=1) as machine:
            caplog.clear()
            machine.update(True)
            with refused():
                machine.snapshot()
            assert "leads into a cycle" in caplog.text
            with pytest.warns(RuntimeWarning, match="leads into a cycle"):
                machine.verify()
    with wal.StateMachine(backend(), tie, cls(), codec=wal.JSON(bool)) as machine:
        machine.update(False)
        machine.snapshot()
        machine.verify()


@capped
def test_an_upgrade_of_a_state_may_not_return_a_cycle(path):
    with wal.StateMachine(path, tie, Node(), codec=wal.JSON(bool)) as machine:
        machine.update(False)
        machine.snapshot()
    with refused():
        wal.StateMachine(path, tie, Node(), codec=wal.JSON(bool), version=7, upgrades={0: lambda _: {"link": loop()}})


@dataclass
class Tree:
    sizes: list[int] = field(default_factory=list)
    parent: Tree | None = None


@capped
def test_an_upgrade_to_pickle_may_return_a_cycle(path):
    def upgrade(_):
        plain = {"sizes": [*range(10_000)]}
        plain["parent"] = plain
        return Tree(parent=plain)

    with wal.StateMachine(path, lambda *_: None, Tree()) as machine:
        machine.update(b"")
        machine.snapshot()
    with wal.StateMachine(path, print, Tree(), state_codec=wal.Pickle(), version=7, upgrades={0: upgrade}) as machine:
        assert machine.state.parent["parent"] is machine.state.parent


@pytest.mark.parametrize("base", [Node, Model])
@capped
def test_an_upgrade_of_a_record_may_not_return_a_cycle(base):
    new = wal.stored_as("New", upgrades={"Old": lambda _: {"link": loop()}})(type("New", (base,), {}))
    with refused("the upgrade from Old to New failed"):
        wal.JSON(new).decode(b'{"Old":{} }')


def adopt(order):
    for line in order.lines:
        line.order = order
    return order


@dataclass
class Line:
    text: str = ""
    order: Any = None


@dataclass
class WithHook:
    text: str
    lines: list[Line]
    added: list[str] = field(default_factory=lambda: ["constant"])
    __post_init__ = adopt


@attrs.define
class WithConverter:
    text: str
    lines: list[Line] = attrs.field(converter=lambda lines: [*lines])
    __attrs_post_init__ = adopt


@pydantic.dataclasses.dataclass
class WithValidator:
    text: str
    lines: list[Line]

    @pydantic.model_validator(mode="after")
    def link(self):
        return adopt(self)


@attrs.define
class Recursive:
    text: str = attrs.field(default="", converter=lambda text: text)
    lines: list[Recursive] = attrs.Factory(list)
    order: Recursive | None = None
    __attrs_post_init__ = adopt


class ModelWithHook(pydantic.BaseModel):
    text: str
    lines: list[Line]

    def model_post_init(self, _):
        adopt(self)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("cls", [WithHook, WithConverter, Recursive, ModelWithHook])
@capped
def test_old_data_opens_after_its_class_has_gained_a_back_reference(cls):
    plain = {"text": TEXT, "lines": [{"text": TEXT}] * 2}
    stored = b'{"%b":%b }' % (cls.__name__.encode(), msgspec.json.encode(plain))
    codec = wal.JSON(cls)
    state, _ = StateCodec(cls(text="", lines=[])).load(msgspec.msgpack.encode(plain))
    for order in codec.decode(stored), *codec.decode_many([stored] * 3), state:
        assert order.text == TEXT
        assert [line.order is order for line in order.lines] == [True, True]
        with refused():
            codec.encode(order)


@capped
def test_old_data_is_refused_if_the_validator_of_a_pydantic_dataclass_adds_a_back_reference():
    stored = b'{"WithValidator":{"text":"%b","lines":[{}]} }' % TEXT.encode()
    with refused("a reference back to itself"):
        wal.JSON(WithValidator).decode_many([stored] * 3)


@capped
def test_old_data_opens_after_its_class_has_gained_a_default_with_a_cycle():
    @dataclass(eq=False)
    class Root:
        text: str = TEXT
        link: Any = None

    root, names = tied(Root), [f"field{number}" for number in range(20)]
    cls = msgspec.defstruct("Wide", [*names, ("root", Any, root)])
    stored = b'{"Wide":%b }' % msgspec.json.encode(dict.fromkeys(names, 1))
    assert [each.root for each in wal.JSON(cls).decode_many([stored] * 3)] == [root] * 3
    holder = dataclasses.make_dataclass("Holder", [("root", Any, field(default=root, init=False))])
    assert wal.JSON(holder).decode(b'{"Holder":{} }').root is root


def nested(depth):
    document = 1
    for _ in range(depth):
        document = {"cause": document}
    return document


@pytest.mark.one_quick_case
@pytest.mark.parametrize("cls", [Node, Private, Model])
def test_a_deep_document_is_stored_or_gets_a_short_refusal(cls):
    codec, states = wal.JSON(cls), StateCodec(cls())
    value = cls(link=nested(150))
    assert codec.decode(codec.encode(value)) == states.decode(states.encode(value)) == value
    for depth in 700, 990, 5000:
        for encode in codec.encode, states.encode:
            with refused("deep|depth|long chain"):
                encode(cls(link=nested(depth)))


@capped
def test_a_long_chain_of_shared_objects_is_refused_although_each_is_near_the_top():
    history = [()]
    for _ in range(20_000):
        history.append((history[-1],))
    with refused("nested too deeply"):
        wal.JSON(list).encode(history)


def test_the_walk_finds_exactly_the_cycles_of_random_graphs():
    def has_cycle(node, around):
        return id(node) in around or any(has_cycle(each, {*around, id(node)}) for each in edges[id(node)])

    outcomes = set()
    for seed in range(300):
        rng = random.Random(seed)
        lists = [[0] * rng.choice([0, 0, 250]) for _ in range(8)]
        nodes = [rng.choice([*WAYS.values()][:7])(rng.choice([Node, Attrs, Struct])(link=each)) for each in lists]
        edges = {}
        for number, node in enumerate(nodes):
            targets = nodes if rng.random() < 0.15 else nodes[number + 1 :]
            edges[id(node)] = rng.choices(targets, k=2) if targets else []
            lists[number] += edges[id(node)]
        outcomes.add(expected := has_cycle(nodes[0], set()))
        for fields_only in False, True:
            with pytest.raises(CycleError) if expected else contextlib.nullcontext():
                check_tree(nodes[0], fields_only)
    assert outcomes == {False, True}


@dataclass(frozen=True)
class Unit:
    scales: tuple[tuple[int, ...], ...] = ((1, 10), (100,))


@dataclass
class Part:
    unit: Unit = Unit()
    parts: list[Part] = field(default_factory=list)

    def __post_init__(self):
        assert self.unit.scales


def test_an_immutable_object_may_be_shared_at_several_depths():
    def tree(depth):
        return Part(parts=[tree(depth - 1) for _ in range(3 * bool(depth))])

    for codec in wal.JSON(Part), StateCodec(Part()):
        for value in tree(1), tree(5):
            assert codec.decode(codec.encode(value)) == value


class Row(TypedDict):
    names: list[str]


type Json = int | list[Json]


@pytest.mark.parametrize(
    ("annotation", "expected"),
    [
        *((each, True) for each in (Any, object, dict, list, tuple, Sequence, dict[str, Any], list[Json])),
        *((each, True) for each in (Slotted, Pair)),
        *(
            (each, False)
            for each in (int, Undeclared, Sequence[int], dict[str, Row], tuple[Unit, Unit], Mistyped | None)
        ),
    ],
    ids=str,
)
def test_which_annotations_allow_a_cycle(annotation, expected):
    assert allows_cycle(shape_of(annotation, [])) is expected


@dataclass
class Member:
    team: str
    notes: list[str]

    def __post_init__(self):
        assert self.team


@dataclass
class Team:
    members: dict[int, Member]


def large_team():
    return Team({number: Member("red", ["note " * 200]) for number in range(2000)})


@pytest.fixture
def walks(monkeypatch):
    walked = []
    for module in default_codec, sys.modules["wal._codec.plan"]:
        monkeypatch.setattr(module, "check_tree", lambda value, _=False: walked.append(value))
    return walked


def test_what_the_type_check_vouches_for_is_not_walked(walks):
    value = Slotted("a", Slotted("b"))
    codec, states = wal.JSON(Slotted), StateCodec(value)
    walks.clear()
    assert codec.decode_many(codec.encode_many([value] * 3)) == [codec.decode(codec.encode(value))] * 3
    assert states.encode(value) == states.capture(value, 1)
    assert walks == []


def test_a_large_state_whose_annotations_allow_no_cycle_is_not_walked(walks):
    team = large_team()
    data = StateCodec(team).encode(team)
    walks.clear()
    assert len(StateCodec(team).capture(team, 1_000_000)) > 1_000_000
    team.members[-1] = Member("red", [])  # judging by this one, the state is small
    (codec := StateCodec(team)).load(data)
    assert len(codec.capture(team, 1_000_000)) > 1_000_000
    assert walks == []


@capped
def test_a_large_state_is_refused_if_its_newest_item_has_a_parent_in_place_of_a_key():
    codec = StateCodec(team := large_team())
    codec.capture(team, 1_000_000)
    team.members[-1] = Member(team, [])
    with refused():
        codec.capture(team, 1_000_000)


@capped
def test_one_long_item_does_not_make_a_state_large():
    team = Team({number: Member("red", []) for number in range(300)})
    team.members[100].team = team
    team.members[299].notes.append("note " * 1000)
    with refused():
        StateCodec(Team({})).capture(team, 1_000_000)


@dataclass
class Shelf:
    books: list[Undeclared]


@capped
def test_a_large_state_is_refused_if_its_newest_item_has_a_parent_in_an_attribute_that_is_no_field():
    codec = StateCodec(shelf := Shelf([Undeclared("text " * 200) for _ in range(2000)]))
    codec.capture(shelf, 1_000_000)
    shelf.books[-1].shelf = shelf
    with refused():
        codec.capture(shelf, 1_000_000)
