"""
Every example in README.md, docs/, and docstrings runs.

A document is read from top to bottom, by somebody in an empty directory. ``python`` blocks run. If the first line is a
file name, such as ``# worker.py``, the block is written to that file instead; it must be the same as in ``examples/``,
if it is there. In ``console`` blocks, each line with ``$`` runs in a shell, and must print what follows it. ``sh`` and
``text`` blocks do not run.
"""

from __future__ import annotations

import doctest
import importlib
import inspect
import os
import pkgutil
import re
import shlex
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest
from sybil import Document, Example
from sybil.parsers.markdown import CodeBlockParser

import wal
from support.commands import run

ROOT = Path(__file__).parents[1]
DOCUMENTS = [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]


def run_python(example: Example) -> None:
    code = example.parsed.replace("s3://bucket", f"file://{Path.cwd()}")
    if name := re.match(r"# (\w+)\.py\n", code):
        Path(f"{name[1]}.py").write_text(code)
        program = ROOT / "examples" / f"{name[1]}.py"
        assert not program.exists() or code == f"# {program.name}\n{program.read_text()}", f"copy {program} here"
        sys.modules.pop(name[1], None)
        importlib.invalidate_caches()
    else:
        exec(compile("\n" * example.line + code, example.path, "exec", dont_inherit=True), example.namespace)


def run_session(example: Example) -> None:
    for command, expected in re.findall(r"^\$ (.*)\n((?:[^$].*\n|\n)*)", example.parsed, re.MULTILINE):
        if command.startswith("wal "):
            found = run(*shlex.split(command)[1:])[1]
        else:
            found = subprocess.run(command, shell=True, capture_output=True, text=True, check=True).stdout
        found = re.sub(
            r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d", "2027-01-31 18:00:00", found.replace(os.getcwd(), "/srv/shop")
        )
        assert found == expected


@pytest.mark.parametrize("path", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_examples_run(path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("COLUMNS", "80")
    parsers = CodeBlockParser("python", run_python), CodeBlockParser("console", run_session)
    for example in Document.parse(str(path), *parsers):
        example.evaluate()


def test_examples_in_docstrings_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    names = {name: getattr(wal, name) for name in wal.__all__} | {"wal": wal}
    for info in pkgutil.walk_packages(wal.__path__, "wal."):
        if info.name != "wal.__main__":
            module = importlib.import_module(info.name)
            failed, _ = doctest.testmod(module, extraglobs=names | vars(module))
            assert not failed


def test_examples_in_heads_of_modules_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    wal.WAL.create("default.etcd/member/wal", registry=wal.etcd.registry()).close()
    for module in wal, wal.etcd:
        example = re.search(r"::\n\n((?: {4}.*\n|\n)+)", inspect.getdoc(module) or "")
        assert example
        names: dict[str, object] = {"wal": wal}
        exec(textwrap.dedent(example[1]), names)
        if isinstance(log := names.get("log"), wal.WAL):
            log.close()


def test_links_lead_to_files() -> None:
    """Also those of README.md, which the documentation site does not check."""
    for path in DOCUMENTS:
        for link in re.findall(r"\]\((?!https?:|#)([^)#\s]+)", path.read_text()):
            assert (path.parent / link).exists(), f"{path}: {link}"


def test_reliability_names_tests_that_exist() -> None:
    tests = "".join(path.read_text() for path in Path(__file__).parent.rglob("test_*.py"))
    for name in re.findall(r"`(test_\w+)`", (ROOT / "docs" / "reliability.md").read_text()):
        assert f"def {name}(" in tests


def test_every_log_record_is_documented() -> None:
    source = "".join(path.read_text() for path in (ROOT / "src").rglob("*.py"))
    table = (ROOT / "docs" / "operations.md").read_text().partition("## Log records")[2]
    events = re.findall(r"^\| `(\w+)` \| \w+ \|", table, re.MULTILINE)
    assert sorted(events) == sorted({*re.findall(r'"wal_event": "(\w+)"', source), "fenced"})


def test_the_reference_has_every_public_name() -> None:
    """``docs/api/wal.rst`` lists them by topic."""
    listed = re.findall(r"^\.\. auto\w+:: (\w+)$", (ROOT / "docs" / "api" / "wal.rst").read_text(), re.MULTILINE)
    assert sorted(listed) == sorted(set(wal.__all__) - {"__version__", "etcd"})
