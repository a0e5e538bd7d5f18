"""``print_state.py``, and the commands that its docstring prints."""

import enum
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections import Counter, OrderedDict, deque
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from functools import cached_property, partial
from pathlib import Path

import attrs
import msgspec
import print_state
import pydantic
import pytest

import wal

SERVICE = """
import enum
from dataclasses import dataclass, field
from decimal import Decimal

import wal

Level = enum.Enum("Level", "BASIC GOLD")

@dataclass
class Chip:
    key: bytes

@dataclass
class Issued(wal.JSONRecord, wal.LogEntry):
    owner: str
    level: Level
    chip: Chip
    limit: Decimal = Decimal(0)
    index: int = wal.NEXT

@dataclass(frozen=True)
class Owner:
    name: str

@dataclass
class Bank:
    cards: dict[str, tuple[Level, bytes, Decimal]] = field(default_factory=dict)
    names: set[str] = field(default_factory=set)
    owners: set[Owner] = field(default_factory=set)
    lengths: dict[str, int] = field(default_factory=dict)
    rate: float = 0

def apply(bank, event):
    bank.cards[event.owner] = event.level, event.chip.key, event.limit
    bank.names.add(event.owner)
    bank.owners.add(Owner(event.owner))
    bank.lengths = {name: len(name) for name in bank.names}

def open_bank(path):
    return wal.StateMachine(path, apply, Bank(), registry=wal.RecordRegistry(entry=Issued), version=1)
"""

FILL = """
from service import *

with open_bank("bank") as bank:
    for number in range(20):
        bank.update(Issued(f"owner {number}", Level.GOLD, Chip(b"hi"), Decimal(15)))
        if number == 9:
            bank.snapshot()
"""

FORGETS_THE_LIMIT = """
def upgrade(old):
    old.pop("limit")
    return old

@wal.stored_as("Issued.2", upgrades={"Issued": upgrade})
@dataclass
class Issued"""

REBUILDS = {"version=1": "version=2"}
AS_A_MODEL = {"@dataclass\nclass Chip": "import pydantic\nclass Chip(pydantic.BaseModel)"}


def files_in(directory):
    return {path: path.read_bytes() for path in Path(directory).rglob("*") if path.is_file()}


@pytest.fixture
def compare(tmp_path, monkeypatch):
    """Run the page's commands for a changed service. Each release has its own seed for hashes."""
    running, new = tmp_path / "running", tmp_path / "new"
    for directory, python, seed in (running, running / ".venv/bin/python", 1), (new, tmp_path / "bin/python", 2):
        python.parent.mkdir(parents=True)
        python.write_text(f'#!/bin/sh\nPYTHONHASHSEED={seed} exec {shlex.quote(sys.executable)} -B "$@"\n')
        python.chmod(0o755)
        directory.mkdir(exist_ok=True)
        shutil.copy(print_state.__file__, directory)
        (directory / "service.py").write_text(SERVICE)
    monkeypatch.chdir(new)
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:{Path(sys.executable).parent}", prepend=os.pathsep)
    subprocess.run([running / ".venv/bin/python", "-c", FILL], check=True)
    [commands] = re.findall(r"::\n\n((?:    .*\n)+)", print_state.__doc__)

    def compare(changes):
        service = SERVICE
        for old, replacement in changes.items():
            assert old in service
            service = service.replace(old, replacement)
        Path("service.py").write_text(service)
        before = files_in("bank")
        done = subprocess.run(["sh", "-c", commands], capture_output=True, text=True)
        assert files_in("bank") == before
        assert "Traceback" not in done.stderr
        return done.returncode, [line for line in done.stdout.splitlines() if line.startswith(">")]

    return compare


@pytest.mark.slow
@pytest.mark.posix("the page's commands are for a POSIX shell")
@pytest.mark.parametrize("changes", [{}, REBUILDS], ids=["from the snapshot", "from the events"])
def test_a_release_with_the_same_state_passes_although_its_sets_and_dicts_have_another_order(compare, changes):
    assert compare(changes) == (0, [])
    assert "state.names has 'owner 19'" in Path("after.txt").read_text("utf-8")

    code = "import service\nwith service.open_bank('bank') as bank: print(*bank.state.lengths)"
    orders = {subprocess.check_output([python, "-c", code]) for python in ("python", "../running/.venv/bin/python")}
    assert len(orders) == 2


@pytest.mark.slow
@pytest.mark.posix("the page's commands are for a POSIX shell")
@pytest.mark.parametrize(
    ("changes", "shown", "count"),
    [
        pytest.param({"@dataclass\nclass Issued": FORGETS_THE_LIMIT}, "Decimal('0')", 10, id="a wrong upgrade"),
        pytest.param(AS_A_MODEL, "b'aGk='", 10, id="misread bytes"),
        pytest.param({"BASIC GOLD": "BASIC SILVER GOLD"}, "Level.SILVER", 20, id="a renumbered enum"),
        pytest.param(REBUILDS | {"add(event.owner)": "add(event.owner); bank.rate += 1"}, "rate = 20", 1, id="apply"),
    ],
)
def test_a_release_with_another_state_shows_only_what_differs(compare, changes, shown, count):
    status, differences = compare(changes)
    assert (status, len(differences)) == (1, count)
    assert all(shown in line for line in differences)


def open_and_save(path):
    machine = wal.StateMachine(path, list.append, [], codec=wal.JSON(int))
    machine.update(7)
    machine.snapshot()
    return machine


def load(path):
    with open_and_save(path) as machine:
        return machine.state


def open_for_asyncio(path):
    return wal.aio.StateMachine(path, list.append, [], codec=wal.JSON(int))


@pytest.fixture
def main(monkeypatch):
    def main(function, path):
        monkeypatch.setattr(print_state, "function", function, raising=False)
        print_state.main("print_state:function", str(path))

    return main


@pytest.mark.parametrize("function", [open_and_save, load])
def test_a_function_that_saves_changes_nothing_in_the_log(main, tmp_path, capsys, function):
    open_and_save(tmp_path).close()
    before = files_in(tmp_path)
    main(function, tmp_path)
    assert capsys.readouterr().out == "state: list\nstate[0] = 7\nstate[1] = 7\n"
    assert files_in(tmp_path) == before


@pytest.mark.parametrize("name", ["", "missing"])
def test_a_path_without_a_log_is_refused(main, tmp_path, name):
    with pytest.raises(SystemExit, match="not the directory of a log"):
        main(open_and_save, tmp_path / name)
    assert list(tmp_path.iterdir()) == []


def test_a_machine_for_asyncio_is_refused(main, tmp_path):
    open_and_save(tmp_path).close()
    with pytest.raises(SystemExit, match="is asynchronous"):
        main(open_for_asyncio, tmp_path)


class Plain:
    def __init__(self, value):
        self.value, self.itself = value, self


class Slotted:
    __slots__ = ("value",)

    def __init__(self, value):
        self.value = value


@dataclass
class Hidden:
    value: int = field(repr=False, compare=False)

    @cached_property
    def double(self):
        return 2 * self.value


class Model(pydantic.BaseModel, extra="allow"):
    value: int = 0


def printed(value):
    return list(print_state.lines(value))


@pytest.mark.parametrize(
    "make",
    [
        Plain,
        Slotted,
        Hidden,
        attrs.make_class("Attrs", ["value"], slots=True),
        msgspec.defstruct("Struct", ["value"]),
        enum.Flag("Rights", "READ WRITE"),
        Decimal,
        bytearray,
        partial(partial, max),
        lambda number: Model(value=number),
        lambda number: Model(extra=number),
        lambda number: number / 3,
        lambda number: {"a": 1, "b": 1} if number == 1 else {"a": 1, "b": "1"},
        lambda number: {frozenset({number, "a"}): None},
        lambda number: OrderedDict.fromkeys([number, 3 - number]),
        lambda number: deque([number, 3 - number]),
        lambda number: Counter(a=number),
        lambda number: frozendict(a=number),
        lambda number: datetime(2027, 1, number, tzinfo=UTC),
        lambda number: re.compile("a" * number),
    ],
)
def test_the_lines_depend_on_the_value_and_not_on_the_object(make):
    one, same, other = make(1), make(1), make(2)
    assert printed(one) == printed(same) != printed(other)


def test_a_filled_cache_is_no_difference():
    class Cached(Plain):
        double = cached_property(lambda self: 2 * self.value)

    for cls in Hidden, Cached:
        used = cls(1)
        assert used.double == 2
        assert printed(used) == printed(cls(1))
