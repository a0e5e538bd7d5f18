"""``verify`` accepts a sound graph of objects at any depth, and names a stray change in it."""

from collections import defaultdict
from dataclasses import dataclass, field
from decimal import Decimal
from functools import cached_property
from random import Random

import pytest

import wal
from wal._machine.state.differences import describe_difference

ZERO = Decimal(0)  # in memory, all nodes share it. After a restart, the old nodes have a copy


@dataclass
class Declared:
    number: int
    links: list = field(default_factory=list)
    score: Decimal = ZERO

    def link(self, other):
        self.links.append(other)


class Undeclared(Declared):
    def __init__(self, number):
        super().__init__(number)
        self.random = Random(number)


class Plain:
    def __init__(self, number):
        self.number, self.links, self.score = number, set(), ZERO

    def link(self, other):
        self.links.add(other)

    @cached_property
    def label(self):
        return str(self.number)


class Comparing:
    def __init__(self, number):
        self.links, self.score = [], ZERO

    link = Declared.link

    def __eq__(self, other):
        return vars(self) == vars(other)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("cls", [Declared, Undeclared, Plain, Comparing])
def test_a_dense_graph_is_verified_and_a_stray_change_is_named(memory, caplog, cls):
    def apply(nodes, event):
        for _ in range(8):
            new = cls(len(nodes))
            for node in nodes:
                node.link(new)
                new.link(node)
            nodes.append(new)

    with wal.StateMachine(memory, apply, [], state_codec=wal.Pickle()) as graph:
        graph.update(b"")
        graph.snapshot()
        graph.update(b"")
        graph.peek(lambda nodes: getattr(nodes[0], "label", None))
        graph.verify()
        graph.verify(rebuild=True)
        graph.state[9].score += 1
        with pytest.raises(wal.WALError, match=r"another state: list\[9\].* Only apply may change"):
            graph.verify()
    assert not caplog.records


@pytest.mark.parametrize("cls", [Declared, Plain])
def test_a_deep_graph_with_many_paths_is_compared_to_its_end(cls):
    def ladder(score):
        older, newer = cls(0), cls(1)
        older.score = score
        for number in range(2, 1200):
            new = cls(number)
            new.link(older)
            new.link(newer)
            older, newer = newer, new
        return newer

    assert describe_difference(ladder(0), ladder(0), wal.Pickle()) is None
    assert describe_difference(ladder(0), ladder(1), wal.Pickle()).startswith(f"{cls.__name__}.links")


@pytest.mark.parametrize("codec", [None, wal.Pickle()])
def test_dicts_that_differ_only_in_order_are_not_blamed_on_lost_events(memory, codec, unwatched):
    def apply(state, _):
        state["unread"] = {(1,): [1], (2,): [2]}

    with wal.StateMachine(memory, apply, {}, state_codec=codec) as machine:
        machine.update(b"")
        machine.state["unread"] = {(2,): [2], (1,): [1]}
        with pytest.raises(wal.WALError, match=r"dict\['unread'\] would have the same items in another order") as error:
            machine.verify(rebuild=True)
        assert "may have been lost" not in str(error.value)
        machine.state["unread"][1,] = [7]
        with pytest.raises(wal.WALError, match="as 1, not as 7"):
            machine.verify()


def test_a_change_in_an_object_without_attributes_is_found(memory):
    with wal.StateMachine(memory, None, {"ids": iter(range(9))}, state_codec=wal.Pickle()) as machine:
        machine.verify()
        machine.transact(lambda tx: next(tx.state["ids"]))
        with pytest.raises(wal.WALError, match=r"another state: dict\['ids'\]"):
            machine.verify()


class Numbering:
    def __init__(self):
        self.last, self.numbers = 0, defaultdict(self.take)

    def take(self):
        self.last += 1
        return self.last


def test_verify_calls_no_default_factory_and_names_a_stray_attribute(memory):
    with wal.StateMachine(memory, None, Numbering(), state_codec=wal.Pickle()) as machine:
        machine.verify()
        assert machine.state.last == 0
        machine.state.stray = 1
        with pytest.raises(wal.WALError, match=r"Numbering\.stray would be missing"):
            machine.verify()
