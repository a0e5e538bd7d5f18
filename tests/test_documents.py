"""
Every example in README.md, docs/, and docstrings runs.

Each page runs from top to bottom in an empty directory, with ``s3://bucket`` mapped to a local store. A ``python``
block that starts with a file name, such as ``# worker.py``, is written to that file instead, and must match its
namesake in ``examples/``. In a ``console`` block, each ``$ wal`` command must print what follows it. ``sh`` and
``text`` blocks do not run.
"""

from __future__ import annotations

import doctest
import importlib
import inspect
import os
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
DOCUMENTS = [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md"), ROOT / "tests/README.md", ROOT / "examples/README.md"]


def create_etcd_log():
    wal.WAL.create("default.etcd/member/wal", registry=wal.etcd.registry()).close()


def run_python(example: Example) -> None:
    code = example.parsed.replace("s3://bucket", (Path.cwd() / "bucket").as_uri())
    if name := re.match(r"# (\w+)\.py\n", code):
        Path(f"{name[1]}.py").write_text(code)
        program = ROOT / "examples" / f"{name[1]}.py"
        assert not program.exists() or code == name[0] + program.read_text("utf-8"), f"copy {program} here"
        sys.modules.pop(name[1], None)
        importlib.invalidate_caches()
    else:
        if "import numpy" in code:
            pytest.importorskip("numpy")  # not installed under Wine
        exec(compile("\n" * example.line + code, example.path, "exec", dont_inherit=True), example.namespace)


def run_session(example: Example) -> None:
    for command, expected in re.findall(r"^\$ (.*)\n((?:[^$].*\n|\n)*)", example.parsed, re.MULTILINE):
        program, *arguments = shlex.split(command)
        assert program == "wal"
        found = run(*arguments)[1].replace(os.getcwd(), "/srv/shop").replace(os.sep, "/")
        found = re.sub(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d", "2027-01-31 18:00:00", found)
        assert found == expected


@pytest.mark.parametrize("path", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_examples_run(path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("COLUMNS", "80")
    create_etcd_log()
    parsers = CodeBlockParser("python", run_python), CodeBlockParser("console", run_session)
    for example in Document.parse(str(path), *parsers):
        example.evaluate()


def test_the_first_example_of_the_readme_recovers_its_previous_run(tmp_path):
    code = re.search(r"```python\n(.*?)```", (ROOT / "README.md").read_text("utf-8"), re.DOTALL)[1]
    for recovered in "[]", "[Put(key='color', value='blue', index=1)]":
        done = subprocess.run([sys.executable, "-W", "error", "-c", code], cwd=tmp_path, capture_output=True, text=True)
        assert (done.returncode, done.stdout) == (0, f"recovered: {recovered}\n"), done.stderr


def test_the_program_with_three_classes_recovers_from_its_snapshot_and_the_later_entries(tmp_path):
    readme = (ROOT / "README.md").read_text("utf-8")
    code = re.findall(r"```python\n(.*?)```", readme, re.DOTALL)[1]
    outputs = "{} 0", "{'tea': 2, 'cake': 1} 900", "{'tea': 4, 'cake': 2} 1800"
    for recovered in outputs:
        done = subprocess.run([sys.executable, "-W", "error", "-c", code], cwd=tmp_path, capture_output=True, text=True)
        assert (done.returncode, done.stdout) == (0, f"recovered: {recovered}\n"), done.stderr
    assert f"`recovered: {outputs[1]}`" in readme
    assert wal.Snapshotter(tmp_path / "shop").indexes() == [8, 6]


def test_the_shop_of_the_readme_moves_to_a_machine_and_back_as_the_manual_says(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shop = {"__name__": __name__}
    for path, number in (ROOT / "README.md", 1), (ROOT / "docs" / "storage.md", 2):
        code = re.findall(r"```python\n(.*?)```", path.read_text("utf-8"), re.DOTALL)[number]
        exec(compile(code, path, "exec", dont_inherit=True), shop)

    def apply(sold, sale):
        sold[sale.item] = sold.get(sale.item, 0) + 1

    def recover():
        storage, recovered = wal.open_storage("shop", registry=shop["registry"])
        storage.close()
        sold = shop["load_sold"](recovered)
        for sale in recovered.entries:
            apply(sold, sale)
        return sold

    assert recover() == {"tea": 2, "cake": 1}
    with wal.StateMachine("shop", apply, {}, registry=shop["registry"]) as machine:
        machine.update(shop["Sale"]("cake"))
        machine.snapshot()
        machine.update(shop["Sale"]("tea"))
    assert recover() == {"tea": 3, "cake": 2}


@pytest.mark.slow
def test_the_readme_passes_strict_type_checking(tmp_path):
    pytest.importorskip("mypy")
    first, second = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text("utf-8"), re.DOTALL)
    programs = {
        tmp_path / "first.py": f"{first}import typing\ntyping.assert_type(log, wal.WAL[Put, wal.CommitState])",
        tmp_path / "second.py": f"{second}import typing\ntyping.assert_type(recovered.marker, Tally | typing.Any)",
    }
    for program, code in programs.items():
        program.write_text(code)
    command = [sys.executable, "-m", "mypy", "--strict", *programs]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_examples_in_docstrings_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    names = {name: getattr(wal, name) for name in wal.__all__} | {"wal": wal}
    for path in sorted((ROOT / "src").rglob("*.py")):
        if ">>>" in path.read_text("utf-8"):  # the modules of other platforms cannot be imported
            name = ".".join(path.relative_to(ROOT / "src").with_suffix("").parts)
            module = importlib.import_module(name.removesuffix(".__init__"))
            failed, _ = doctest.testmod(module, extraglobs=names | vars(module))
            assert not failed


def test_examples_in_heads_of_modules_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    create_etcd_log()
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
        prose = re.sub(r"```.*?```", "", path.read_text("utf-8"), flags=re.DOTALL)
        for link in re.findall(r"\]\((?!https?:|#)([^)#\s]+)", prose):
            assert (path.parent / link).exists(), f"{path}: {link}"


def test_the_index_of_the_examples_lists_them_all() -> None:
    index = (ROOT / "examples" / "README.md").read_text("utf-8")
    assert [path.name for path in (ROOT / "examples").glob("*.py") if f"]({path.name})" not in index] == []


def test_documents_name_tests_that_exist() -> None:
    tests = "".join(path.read_text("utf-8") for path in Path(__file__).parent.rglob("test_*.py"))
    for path in DOCUMENTS:
        for name in re.findall(r"`(test_\w+)`", path.read_text("utf-8")):
            assert f"def {name}(" in tests, f"{path}: {name}"


def test_every_log_record_is_documented() -> None:
    source = "".join(path.read_text("utf-8") for path in (ROOT / "src").rglob("*.py"))
    table = (ROOT / "docs" / "operations.md").read_text("utf-8").partition("## Log records")[2]
    events = re.findall(r"^\| `(\w+)` \| \w+ \|", table, re.MULTILINE)
    named = r'(?:"wal_event": |\b(?:attributes|log_info|log_warning|log_error)\(\s*)"(\w+)"'
    assert sorted(events) == sorted({*re.findall(named, source)})


def test_the_reference_has_every_public_name() -> None:
    pages = "".join(path.read_text("utf-8") for path in (ROOT / "docs" / "api").glob("*.rst"))
    listed = re.findall(r"^\.\. auto(?:class|data|function|exception):: (\w+)", pages, re.MULTILINE)
    assert sorted(listed) == sorted(set(wal.__all__) - {"__version__", "etcd"})
