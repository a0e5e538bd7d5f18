"""``examples/syncobj_journal.py`` behaves like PySyncObj's own journal, and carries a real cluster through kills."""

import json
import os
import random
import socket
import subprocess
import sys
import time
from contextlib import ExitStack
from itertools import count
from pathlib import Path

import pytest
from pysyncobj.journal import MemoryJournal
from syncobj_journal import WALJournal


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
