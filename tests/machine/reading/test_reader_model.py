"""Readers beside an owner process that is killed, given a new version, and restored from a backup."""

import mmap
import os
import random
import shutil
import signal
import struct
import zlib
from contextlib import ExitStack
from dataclasses import astuple, dataclass

import pytest

import wal
from support.processes import Child
from support.waiting import wait_until

pytestmark = [pytest.mark.proof, pytest.mark.posix("fork"), pytest.mark.usefixtures("small_segments")]

TRANSACTION = 3
"""The number of events in each transaction."""


@dataclass
class Step(wal.JSONRecord, wal.LogEntry):
    owner: int
    index: int = 0


@dataclass
class Chain:
    """The digest depends on each event and on their order, so it differs for any mixture of two logs."""

    length: int = 0
    digest: int = 0


def extend(chain, step):
    chain.length += 1
    chain.digest = zlib.crc32(b"%d" % step.owner, chain.digest)


class World:
    """A log and its readers. ``digests`` has the digest after each event that the log is known to have."""

    def __init__(self, rng, directory, kind, where, keep_events):
        self.rng, self.directory, self.keep_events = rng, directory, keep_events
        self.location = directory.as_uri() if where == "store" else directory
        self.kind = {"registry": wal.RecordRegistry(entry=Step)} if kind == "records" else {"codec": wal.JSON(Step)}
        self.version, self.digests, self.backup = 0, [0], None
        self.acknowledged = mmap.mmap(-1, 8)  # shared with the owner
        self.peeks = 0

    def options(self):
        upgrades = None if self.keep_events else dict.fromkeys(range(self.version), dict)
        return {"version": self.version, "upgrades": upgrades, **self.kind}

    def machine(self, **options):
        options |= self.options()
        return wal.StateMachine(self.location, extend, Chain(), keep_events=self.keep_events, **options)

    def reader(self):
        return wal.StateReader(self.location, extend, Chain(), **self.options())

    def serve(self, owner, snapshot_every):
        index = wal.NEXT if "registry" in self.kind else 0
        with self.machine(snapshot_every=snapshot_every) as machine:
            while True:
                last = machine.transact(lambda tx: [tx.update(Step(owner, index)) for _ in range(TRANSACTION)])[-1]
                memoryview(self.acknowledged).cast("Q")[0] = last

    def last_acknowledged(self):
        return struct.unpack("Q", self.acknowledged)[0]

    def digest_at(self, length, owner):
        while len(self.digests) <= length:
            self.digests.append(zlib.crc32(b"%d" % owner, self.digests[-1]))
        return self.digests[length]

    def check(self, reader, owner):
        at_least = self.last_acknowledged()
        length, digest, index = reader.peek(lambda chain: (*astuple(chain), reader.applied_index))
        assert at_least <= length == index and length % TRANSACTION == 0
        assert digest == self.digest_at(length, owner)
        self.peeks += 1

    def run_owner(self, owner, readers):
        """Let an owner save while some of the readers read, and kill it. The others fall behind."""
        rng, start = self.rng, len(self.digests) - 1
        memoryview(self.acknowledged).cast("Q")[0] = start
        snapshot_every, events = rng.choice([30, 100, 10_000]), rng.choice([1, 20, 250])
        active = rng.sample(readers, rng.randint(0, len(readers)))

        def read_some():
            for reader in active:
                self.check(reader, owner)
            if active and rng.random() < 0.2:
                with self.reader() as fresh:
                    self.check(fresh, owner)
            return self.last_acknowledged() >= start + events

        with Child(lambda: self.serve(owner, snapshot_every)) as child:
            wait_until(read_some, pause_s=0.001)
            os.kill(child.process, signal.SIGKILL)
            assert child.wait() == ""
        for reader in active:  # the log may end in a torn save
            self.check(reader, owner)
        with self.machine() as machine:
            length, digest = astuple(machine.state)
        assert digest == self.digest_at(length, owner) and length == len(self.digests) - 1

    def back_up(self):
        target = self.directory.with_name("backup")
        shutil.rmtree(target, ignore_errors=True)
        self.backup = shutil.copytree(self.directory, target), list(self.digests)

    def restore(self):
        shutil.rmtree(self.directory)
        shutil.copytree(self.backup[0], self.directory)
        self.digests = list(self.backup[1])


@pytest.mark.parametrize("keep_events", [True, False])
@pytest.mark.parametrize("where", ["directory", "store"])
@pytest.mark.parametrize("kind", ["records", "values"])
def test_no_answer_is_stale_or_partial_or_from_two_logs(kind, where, keep_events, memory, effort, count):
    for seed in range(effort(quick=1, full=10, deep=200)):
        rng = random.Random(f"{kind} {where} {keep_events} {seed}")
        world = World(rng, memory / str(seed) / "log", kind, where, keep_events)
        world.machine().close()
        world.back_up()
        with ExitStack() as closing:
            readers = [closing.enter_context(world.reader()) for _ in range(3)]
            for owner, change in enumerate(rng.sample(2 * ["none", "backup", "restore", "restore", "version"], 10)):
                world.run_owner(owner, readers)
                if change == "backup":
                    world.back_up()
                elif change == "restore":
                    world.restore()
                elif change == "version":  # readers come first, but an old one can go on while all events are there
                    world.version += 1
                    old = readers[:1] if keep_events else []
                    readers = old + [closing.enter_context(world.reader()) for _ in range(3 - len(old))]
        count(kills=10, peeks=world.peeks)
        shutil.rmtree(memory / str(seed))
