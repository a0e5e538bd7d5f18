"""``--decode`` shows records as the classes of ``--registry`` read them."""

import json
import struct
from dataclasses import dataclass

import pytest

import wal
from support.commands import run
from wal._cli.exits import Exit


@dataclass
class Reading(wal.LogEntry):
    index: int
    degrees: float

    def marshal(self):
        return struct.pack(">Qd", self.index, self.degrees)

    @classmethod
    def unmarshal(cls, data):
        return cls(*struct.unpack(">Qd", data))


class Node:
    __slots__ = ("name", "peers", "unset")

    def __init__(self, name):
        self.name, self.peers = name, [self]


class Vote(wal.HardState):
    """It has no ``__repr__``, and its format is printable."""

    def __init__(self, committed=0):
        self.committed, self.nodes = committed, {1: Node("a")}

    def __eq__(self, other):
        return self.committed == other.committed

    def marshal(self):
        return b"vote %d" % self.committed

    @classmethod
    def unmarshal(cls, data):
        return cls(int(data[5:]))


@dataclass
class Mark(wal.JSONRecord, wal.Snapshot):
    index: int = 0
    term: int = 0


class Picky(Reading):
    @classmethod
    def unmarshal(cls, data):
        if (reading := Reading.unmarshal(data)).index == 1:
            raise LookupError("no such\nsensor")
        return reading


class Unprintable(Reading):
    def __repr__(self):
        raise RuntimeError("no repr")


REGISTRY = wal.RecordRegistry(entry=Reading, state=Vote, snapshot=Mark)
PICKY = wal.RecordRegistry(entry=Picky, state=Vote, snapshot=Mark)
UNPRINTABLE = wal.RecordRegistry(entry=Unprintable, state=Vote, snapshot=Mark)
DEFAULT = wal.RecordRegistry()

VOTE = "Vote(committed=2, nodes={1: Node(name='a', peers=[...])})"


@pytest.fixture(params=["plain", "packed", "store"])
def log(request, memory):
    location = (memory / "log").as_uri() if request.param == "store" else memory / "log"
    options = {"packed": True} if request.param == "packed" else {}
    with wal.open_storage(location, registry=REGISTRY, **options)[0] as storage:
        storage.save_snap(Mark(0, 7))
        storage.save(Vote(2), [Reading(1, 21.5), Reading(2, -3.0)])
    return location


def dump(log, *options, registry="REGISTRY"):
    code, output = run("dump", log, "--registry", f"{__name__}:{registry}", *options)
    assert code == Exit.OK, output
    return [json.loads(line) if "--json" in options else " ".join(line.split()) for line in output.splitlines()]


def test_each_type_of_record_shows_its_fields(log):
    assert {
        "0 snapshot Mark(index=0, term=7)",
        "1 entry Reading(index=1, degrees=21.5)",
        "2 entry Reading(index=2, degrees=-3.0)",
        f"state {VOTE}",
    } <= {*dump(log, "--decode")}


def test_without_the_flag_the_stored_bytes_are_shown(log):
    assert dump(log, "--from", 2) == [f"2 entry {Reading(2, -3.0).marshal().hex()}"]


def test_json_keeps_its_fields(log):
    rows = dump(log, "--decode", "--json")
    decoded = [row.pop("decoded", None) for row in rows]
    assert rows == dump(log, "--json")
    assert {VOTE, "Reading(index=1, degrees=21.5)"} <= {*decoded}


def test_a_record_that_does_not_decode_is_shown_as_stored_and_the_dump_goes_on(log):
    first, second = (line for line in dump(log, "--decode", registry="PICKY") if "entry " in line)
    assert first.endswith(f'decode_error="LookupError: no such\\nsensor" {Reading(1, 21.5).marshal().hex()}')
    assert second == "2 entry Reading(index=2, degrees=-3.0)"


@pytest.mark.parametrize("registry", ["UNPRINTABLE", "DEFAULT"])
def test_classes_that_fail_cost_no_row(log, registry):
    rows = dump(log, "--decode", "--json", registry=registry)
    assert [row.get("hex") for row in rows] == [row.get("hex") for row in dump(log, "--json")]
    assert all("decode_error" in row and "decoded" not in row for row in rows if row["type"] == "ENTRY")


def test_follow_decodes(log, monkeypatch):
    def interrupt(*, flush):
        raise KeyboardInterrupt

    monkeypatch.setattr("wal._cli.commands.follow.write_output", interrupt)  # after the first rows
    _, output = run("follow", log, "--last", 3, "--registry", f"{__name__}:PICKY", "--decode")
    assert "LookupError" in output and "Reading(index=2, degrees=-3.0)" in output and VOTE in output


def test_values_are_shown_as_without_the_flag(memory):
    with wal.open(memory / "log") as log:
        log.append(b"value")
    assert dump(log.path, "--decode") == dump(log.path)


@pytest.mark.parametrize("command", ["dump", "follow"])
def test_decode_needs_a_registry(memory, command):
    code, output = run(command, memory / "missing", "--decode")
    assert code == Exit.USAGE and "--registry" in output
