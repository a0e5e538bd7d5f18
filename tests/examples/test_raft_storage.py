"""``examples/modules/raft_storage.py`` against a model of a Raft node's durable state, across simulated power cuts."""

from collections import Counter
from contextlib import closing
from dataclasses import dataclass, replace
from random import Random

import pytest
from raft_storage import Command, Mark, RaftState, RaftStorage

import wal
from support.interrupts import interrupted_after
from wal.testing import SimulatedDisk


@dataclass(frozen=True)
class Node:
    """What must survive. ``terms`` has the term of every entry from 0 on, also of those that the snapshot covers."""

    state: RaftState
    terms: tuple[int, ...] = (0,)
    covered: int = 0

    def has(self, index, terms):
        return index < len(self.terms) and self.terms[index] == terms[index]

    def committing(self, index):
        return replace(self, state=replace(self.state, committed=max(self.state.committed, index)))

    def expected(self):
        entries = commands(self.terms, self.covered + 1, len(self.terms))
        return self.state, Mark(self.covered, self.terms[self.covered]), data(self.terms, self.covered), entries


def commands(terms, start, stop):
    return [Command(index, terms[index], b"%d in %d" % (index, terms[index])) for index in range(start, stop)]


def data(terms, index):
    return bytes(terms[1 : index + 1])


def contents(storage):
    return storage.state, storage.mark, storage.snapshot, storage.log.entries(storage.mark.index + 1)


class Cluster:
    """Sends a node what leaders may send. A step is one message, and returns the durable states in order."""

    def __init__(self, random):
        self.random, self.seen = random, Counter()
        self.term, self.terms, self.committed = 0, (0,), 0  # of the leader

    def step(self, storage, node):
        if node.state.term < self.term:
            vote = self.random.choice([None, "a", "b"])
            storage.set_term(self.term)
            assert vote is None or (storage.vote(vote), storage.vote("c"), storage.vote(vote)) == (True, False, True)
            for term in self.term, self.term - 1:  # neither takes back the vote
                storage.set_term(term)
            return [replace(node, state=replace(node.state, term=self.term, vote=each)) for each in (None, vote)]
        if not self.term or self.random.random() < 0.25:  # a new leader has all committed entries, and maybe more
            self.term += 1
            self.terms = self.terms[: self.random.randint(self.committed, len(self.terms) - 1) + 1]
            if self.random.random() < 0.5:  # the node misses its first entries, although they get committed
                self.terms += (self.term,)
                self.committed = len(self.terms) - 1
            return self.step(storage, node)
        self.terms += (self.term,) * self.random.randint(0, 4)
        if self.random.random() < 0.3:
            self.committed = self.random.randint(self.committed, min(self.committed + 5, len(self.terms) - 1))
        return self.random.choices([self.append, self.take, self.install], [5, 1, 3])[0](storage, node)

    def append(self, storage, node):
        previous = self.random.randint(max(node.state.committed - 2, 0), min(len(node.terms), len(self.terms) - 1))
        previous = self.random.choice([previous, node.state.committed])
        last = self.random.choice([self.random.randint(previous, len(self.terms) - 1), len(self.terms) - 1])
        entries = commands(self.terms, previous + 1, last + 1)
        assert storage.append(previous, self.terms[previous], entries, self.committed) == node.has(previous, self.terms)
        if not node.has(previous, self.terms):
            self.seen["refused"] += 1
            return [node]
        if node.has(last, self.terms):
            self.seen["repeated"] += last < len(node.terms) - 1
        else:
            self.seen["conflict"] += node.terms != self.terms[: len(node.terms)]
            node = replace(node, terms=self.terms[: last + 1])
        return [node.committing(min(self.committed, last))]

    def take(self, storage, node):
        index = self.random.randint(node.covered, node.state.committed)
        storage.take_snapshot(index, data(node.terms, index))
        self.seen["local snapshot"] += node.covered < index < len(node.terms) - 1
        return [replace(node, covered=index)]

    def install(self, storage, node):
        index = self.committed
        is_new = index > node.state.committed
        assert storage.install_snapshot(Mark(index, self.terms[index]), data(self.terms, index)) == is_new
        if not is_new:
            self.seen["outdated snapshot"] += 1
            return [node]
        if node.has(index, self.terms):
            self.seen["snapshot that matches"] += index < len(node.terms) - 1
            return [node.committing(index), replace(node.committing(index), covered=index)]
        self.seen["snapshot that conflicts" if index < len(node.terms) - 1 else "snapshot ahead"] += 1
        return [replace(node.committing(index), terms=self.terms[: index + 1], covered=index)]


def live(seed, steps, cuts_per_step):
    """Make random calls, and recover from power cuts during and after each. Now and then, continue from such a cut."""
    random, cluster, node, disk = Random(seed), Cluster(Random(seed)), Node(RaftState()), SimulatedDisk()
    storage = RaftStorage(disk.top / "raft", fs=disk)
    try:
        for _ in range(steps):
            during = []
            disk.before_change = lambda _, disk=disk, during=during: during.extend(disk.crashes(random, subsets=1))
            states = cluster.step(storage, node)
            disk.before_change = lambda _: None
            cuts = [(crash, states[-1:]) for crash in disk.crashes(random, subsets=1)]
            cuts += [(crash, [node, *states]) for crash in random.sample(during, min(cuts_per_step, len(during)))]
            node = states[-1]
            assert contents(storage) == node.expected()
            for crash, allowed in cuts:
                with closing(RaftStorage(disk.top / "raft", fs=SimulatedDisk(crash.files))) as recovered:
                    expected = [each.expected() for each in allowed]
                    assert contents(recovered) in expected, (seed, crash.name)
                    survivor = allowed[expected.index(contents(recovered))]
            cluster.seen["power cuts"] += len(cuts)
            if random.random() < 0.2:
                storage.close()
                disk, node = SimulatedDisk(crash.files), survivor
                storage = RaftStorage(disk.top / "raft", fs=disk)
    finally:
        storage.close()
    return cluster.seen


SITUATIONS = {
    "refused",
    "repeated",
    "conflict",
    "local snapshot",
    "outdated snapshot",
    "snapshot that matches",
    "snapshot that conflicts",
    "snapshot ahead",
    "power cuts",
}


@pytest.mark.slow(everywhere=True)
def test_a_raft_node_recovers_what_it_has_acknowledged():
    assert set(+live(seed=3, steps=60, cuts_per_step=2)) == SITUATIONS


@pytest.mark.proof
def test_no_power_cut_leaves_a_raft_node_between_two_states(effort, count):
    seeds = range(3, 3 + effort(quick=3, full=200, deep=3000))  # the first three reach every situation
    seen = sum((live(seed, 60, 6) for seed in seeds), Counter())
    assert set(seen) == SITUATIONS
    count(power_cuts_of_raft_nodes=seen["power cuts"])


@pytest.mark.parametrize("last_call", ["save_snap", "release"])
def test_a_node_does_not_continue_in_doubt_about_a_snapshot(memory, last_call):
    with closing(RaftStorage(memory)) as storage:
        storage.set_term(1)
        assert storage.append(0, 0, [Command(1, 1, b"")], 1)
        with interrupted_after(storage.log, last_call):
            storage.install_snapshot(Mark(9, 1), b"state")
        with pytest.raises(wal.WALClosedError):
            storage.set_term(2)  # it could commit less than the snapshot covers
    with closing(RaftStorage(memory)) as storage:
        assert contents(storage) == (RaftState(1, None, 9), Mark(9, 1), b"state", [])
