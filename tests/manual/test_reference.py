"""The API reference agrees with the library. These tests need no Sphinx."""

import ast
import builtins
import inspect
import re
import subprocess
import sys
from annotationlib import Format
from pkgutil import resolve_name
from textwrap import dedent

import pytest

import wal
import wal.aio
from support.pages import ROOT
from wal._core.options import Settings
from wal._machine.machine import MachineOptions

with pytest.MonkeyPatch.context() as patch:
    patch.syspath_prepend(ROOT / "docs/_ext")
    from constructors import FORWARDS_TO, has_public_constructor
    from signatures import show_types


def test_every_class_that_the_manual_instantiates_has_a_signature():
    paths = [ROOT / "README.md", *ROOT.glob("docs/*.md"), *ROOT.glob("examples/**/*.py")]
    text = "".join(path.read_text("utf-8") for path in paths)
    names = set(re.findall(r"\bwal\.(?:aio\.|stores\.|testing\.)?[A-Z]\w+(?=\()", text))
    classes = {cls for cls in map(resolve_name, names) if not issubclass(cls, Exception)}

    assert {wal.StateReader, wal.aio.Queue, wal.Pickle} <= classes
    assert [cls for cls in classes if not has_public_constructor(cls)] == []


def public_callables():
    for module in wal, wal.aio, wal.prometheus, wal.stores, wal.testing:
        for value in (getattr(module, name) for name in module.__all__):
            if inspect.isclass(value):
                yield from [value] if has_public_constructor(value) else []
                yield from (each for name, each in inspect.getmembers(value, inspect.isfunction) if name[0] != "_")
            elif inspect.isfunction(value):
                yield value


def shown_signature(value):
    """Pass the signature as autodoc does, without its types."""
    names = ", ".join(inspect.signature(value, annotation_format=Format.STRING).parameters)
    return show_types(None, "class" if inspect.isclass(value) else "function", "", value, None, f"({names})", None)


def test_every_signature_shows_the_types_of_its_source():
    checked = 0
    for value in public_callables():
        parameters, returns = shown_signature(value)
        nodes = ast.walk(ast.parse(f"def function{parameters or '()'}: ..."))
        shown = {node.arg for node in nodes if isinstance(node, ast.arg) and node.annotation}
        source = inspect.signature(FORWARDS_TO.get(value, value), annotation_format=Format.STRING)
        typed = {name for name, each in source.parameters.items() if each.annotation not in (each.empty, "Any")}
        assert typed <= shown, value
        if not inspect.isclass(value) and source.return_annotation not in (source.empty, "Any"):
            assert returns, value
        checked += bool(typed)
    assert checked > 200


def test_a_signature_shows_no_type_variable_and_no_private_alias():
    assert shown_signature(wal.Log.append)[0].startswith("(self, value: Value")
    assert "Location" not in shown_signature(wal.open)[0]
    assert "metadata: bytes | None" in shown_signature(wal.LogReport)[0]


def test_the_asyncio_machine_takes_the_arguments_that_the_reference_shows():
    shown = inspect.signature(FORWARDS_TO[wal.aio.StateMachine]).parameters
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


def test_the_reference_opens_with_the_names_that_the_record_programs_use():
    readme = (ROOT / "README.md").read_text("utf-8").partition("\n## Let a state machine")[0]
    used = set(re.findall(r"\bwal\.(\w+)", readme + (ROOT / "docs/custom-format.md").read_text("utf-8")))
    opening = (ROOT / "docs/api/index.rst").read_text("utf-8").partition("\nAll names by subject\n")[0]
    assert {"read_wal", "SnapshotData"} <= used & {*wal.__all__} <= {*re.findall(r":\w+:`(\w+)`", opening)}


def test_the_table_of_options_has_every_option_with_its_default():
    section = (ROOT / "docs/wal.md").read_text("utf-8").partition("\n## Options\n")[2].partition("\n## ")[0]
    rows = re.findall(r"^\| `(\w+)` \| `(.+?)` \|", section, re.MULTILINE)
    assert [name for name, _ in rows] == [*wal.Options.__annotations__]
    assert vars(Settings(**{name: ast.literal_eval(default) for name, default in rows})) == vars(Settings())


def test_the_example_of_the_state_machine_runs_and_remembers(tmp_path):
    example = re.search(r"::\n\n((?:    .*\n|\n)+)", inspect.getdoc(wal.StateMachine))[1]
    command = [sys.executable, "-c", f"from dataclasses import dataclass, field\nimport wal\n{dedent(example)}"]
    assert [subprocess.check_output(command, cwd=tmp_path, text=True) for _ in range(2)] == ["5\n", "10\n"]
