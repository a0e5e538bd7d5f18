"""The API reference agrees with the library. These tests need no Sphinx."""

import builtins
import inspect
import re
import runpy
import subprocess
import sys
from pathlib import Path
from pkgutil import resolve_name
from textwrap import dedent

import wal
import wal.aio
from wal._machine.machine import MachineOptions

ROOT = Path(__file__).parents[1]
CONSTRUCTORS = runpy.run_path(ROOT / "docs/_ext/constructors.py")
has_public_constructor = CONSTRUCTORS["has_public_constructor"]


def test_every_class_that_the_manual_instantiates_has_a_signature():
    paths = [ROOT / "README.md", *ROOT.glob("docs/*.md"), *ROOT.glob("examples/*.py")]
    text = "".join(path.read_text("utf-8") for path in paths)
    names = set(re.findall(r"\bwal\.(?:aio\.|stores\.|testing\.)?[A-Z]\w+(?=\()", text))
    classes = {cls for cls in map(resolve_name, names) if not issubclass(cls, Exception)}

    assert {wal.StateReader, wal.aio.Queue, wal.Pickle} <= classes
    assert [cls for cls in classes if not has_public_constructor(cls)] == []


def test_the_asyncio_machine_takes_the_arguments_that_the_reference_shows():
    shown = inspect.signature(CONSTRUCTORS["FORWARDS_TO"][wal.aio.StateMachine]).parameters
    *named, _options = inspect.signature(wal.aio.StateMachine).parameters
    assert [*shown] == [*named, *MachineOptions.__annotations__]


def test_the_tree_of_errors_shows_every_error_with_its_bases():
    page = (ROOT / "docs/api/errors.rst").read_text("utf-8")
    errors = {getattr(wal, name) for name in wal.__all__ if name.endswith("Error")}
    drawn, branch = {}, []
    for indent, name, remark in re.findall(r"^( *)\* :exc:`(\w+)`(.*)", page, re.MULTILINE):
        built_in = [getattr(builtins, base) for base in re.findall(r"``(\w+)``", remark)]
        branch[len(indent) // 2 :] = [{getattr(wal, name), *(cls for base in built_in for cls in base.__mro__)}]
        drawn[getattr(wal, name)] = {*Exception.__mro__}.union(*branch)

    def visible_bases(error):
        return {cls for cls in error.__mro__ if cls in errors or cls.__module__ == "builtins"}

    assert drawn == {error: visible_bases(error) for error in errors}


def test_the_example_of_the_state_machine_runs_and_remembers(tmp_path):
    example = re.search(r"::\n\n((?:    .*\n|\n)+)", inspect.getdoc(wal.StateMachine))[1]
    command = [sys.executable, "-c", f"from dataclasses import dataclass, field\nimport wal\n{dedent(example)}"]
    assert [subprocess.check_output(command, cwd=tmp_path, text=True) for _ in range(2)] == ["5\n", "10\n"]
