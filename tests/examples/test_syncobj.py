"""``examples/modules/syncobj_journal.py`` behaves like PySyncObj's journal, and carries a cluster through kills."""

import json
import os
import random
import socket
import subprocess
import sys
import time
from contextlib import ExitStack
from dataclasses import make_dataclass
from itertools import count
from pathlib import Path

import pytest
from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.journal import MemoryJournal
from syncobj_journal import Command, WALJournal

import wal
from support.interrupts import interrupted_after


class Node:
    def __init__(self, *arguments):
        self.command = [sys.executable, Path(__file__).with_name("syncobj_node.py"), *arguments]
        self.start()

    def start(self):
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(self.command, stdin=pipe, stdout=pipe, text=True, env=environment)

    def ask(self, *command):
        print(json.dumps(command), file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())

    def kill(self):
        with self.process:
            self.process.kill()


@pytest.fixture
def nodes(tmp_path):
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(3)]
        addresses = [f"127.0.0.1:{each.getsockname()[1]}" for each in sockets]
    nodes = [Node(tmp_path / str(number), *addresses[number:], *addresses[:number]) for number in range(3)]
    yield nodes
    for node in nodes:
        node.kill()


def until(function, *arguments):
    deadline = time.monotonic() + 90
    while not (result := function(*arguments)):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return result


@pytest.mark.slow
def test_three_nodes_lose_no_acknowledged_write(nodes):
    acknowledged, numbers = set(), count()

    def write(node, values):
        for _ in range(values):
            until(node.ask, "add", value := next(numbers))
            acknowledged.add(value)

    def check_all():
        for node in nodes:
            write(node, 1)  # returns when this node has applied everything before it
            assert acknowledged <= set(node.ask("values"))

    write(nodes[0], 10)
    leader = until(lambda: next((node for node in nodes if node.ask("is_leader")), None))
    leader.ask("submit", next(numbers))
    leader.kill()

    for node in nodes:
        if node is not leader:
            write(node, 5)
            node.ask("compact")
            until(lambda node=node: node.ask("journal_length") < 10)
    leader.start()  # it can catch up only from a snapshot
    check_all()

    write(nodes[0], 10)
    for node in nodes:
        node.ask("submit", next(numbers))
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()
    check_all()


def test_the_journal_matches_the_memory_journal_after_each_restart(path):
    rng, model, next_index = random.Random(1), MemoryJournal(), 1
    for term in range(60):
        journal = WALJournal(path)
        assert (journal[:], journal.getCurrentTerm()) == (model[:], model.getCurrentTerm())
        next_index = model[-1][1] + 1 if len(model) else next_index + rng.randrange(4, 9)
        drop, position = rng.choice(["deleteEntriesFrom", "deleteEntriesTo"]), rng.randrange(len(model) + 6)
        for each in journal, model:
            each.setCurrentTerm(term, "a")
            for index in range(next_index, next_index + 4):
                each.add(b"command", index, term)
            getattr(each, drop)(position)
        journal._destroy()


def items(start, stop, term=1):
    return [(b"\x01", index, term) for index in range(start, stop)]


def compacted_journal(path):
    journal = WALJournal(path)
    journal.setCurrentTerm(3, "b")
    for item in items(1, 11):
        journal.add(*item)
    journal.deleteEntriesTo(6)
    return journal


@pytest.mark.parametrize("snapshot_index", [3, 8, 50])
@pytest.mark.parametrize("last_call", ["truncate_after", "reset", "save"])
def test_a_node_starts_after_a_kill_while_it_installs_a_snapshot(memory, monkeypatch, last_call, snapshot_index):
    def install(journal):
        journal.clear()
        for item in items(snapshot_index - 1, snapshot_index + 1, term=2):
            journal.add(*item)

    journal = compacted_journal(memory)
    with interrupted_after(journal.log, last_call):
        install(journal)
    journal._destroy()

    monkeypatch.setattr("pysyncobj.syncobj.createJournal", WALJournal)
    for _ in range(2):
        node = SyncObj(None, [], SyncObjConf(journalFile=str(memory), autoTick=False))  # no address, so no socket
        assert (node._getRaftLogSize(), node._getTerm()) == (1, 3)
        node.destroy()

    install(journal := WALJournal(memory))
    journal.add(b"\x01", snapshot_index + 1, 2)
    journal.deleteEntriesTo(1)
    journal._destroy()
    journal = WALJournal(memory)
    journal._destroy()
    assert (journal[:], journal.getVotedForNodeId()) == (items(snapshot_index, snapshot_index + 2, term=2), "b")


def test_a_repeated_compaction_drops_no_further_entries(memory):
    journal = compacted_journal(memory)
    with interrupted_after(journal.log, "truncate_before"):
        journal.deleteEntriesTo(2)
    journal.deleteEntriesTo(2)
    journal._destroy()
    journal = WALJournal(memory)
    journal._destroy()
    assert journal[:] == items(9, 11)


def test_a_journal_whose_hard_state_has_no_offset_opens(memory):
    fields = [("term", int, 0), ("vote", str | None, None), ("committed", int, 0)]
    state = make_dataclass("RaftState", fields, bases=(wal.JSONRecord, wal.HardState))
    with wal.WAL.create(memory, registry=wal.RecordRegistry(entry=Command, state=state)) as log:
        log.reset(50)
        log.save(state(3, "b", 51), [Command(index, 1, b"\x01") for index in (50, 51)])
    journal = WALJournal(memory)
    journal._destroy()
    assert (journal[:], journal.getCurrentTerm(), journal.getRaftCommitIndex()) == (items(50, 52), 3, 51)
