#!/usr/bin/env python3
"""
Let Python 3.14 run a copy of the project, for ``.ci/windows``.

``python backport.py DIRECTORY`` rewrites the new syntax in that copy, and needs Python 3.15. Line numbers are kept.
On 3.14, ``install`` adds stand-ins for the new names, and ``-p backport`` skips the tests of those features themselves.
This module is loaded before pytest, hence PYTEST_DONT_REWRITE.
"""

import ast
import builtins
import re
import sys
import types
import typing
from _thread import get_ident
from pathlib import Path


def replacement(node: ast.AST) -> str | None:
    """Return what 3.14 can run in place of a lazy import, or of a comprehension that unpacks its items."""
    match node:
        case ast.Import(is_lazy=1) | ast.ImportFrom(is_lazy=1):
            statements = {
                each.asname or each.name.partition(".")[0]: ast.unparse(node.__replace__(names=[each], is_lazy=0))
                for each in node.names
            }
            return f"__lazy__(globals(), {statements})"
        case ast.ListComp() | ast.SetComp() | ast.GeneratorExp() if isinstance(node.elt, ast.Starred):
            loop = ast.comprehension(item := ast.Name("_item"), node.elt.value, [], 0)
            return ast.unparse(node.__replace__(elt=item, generators=[*node.generators, loop]))
    return None


def rewrite(path: Path) -> None:
    lines = path.read_bytes().splitlines(keepends=True)
    changes = [(node, new) for node in ast.walk(ast.parse(b"".join(lines))) if (new := replacement(node))]
    for node, new in sorted(changes, key=lambda change: (change[0].lineno, change[0].col_offset), reverse=True):
        first, last = node.lineno - 1, node.end_lineno - 1
        padded = new[:-1] + "\n" * (last - first) + new[-1]  # each replacement ends with a bracket
        text = lines[first][: node.col_offset] + padded.encode() + lines[last][node.end_col_offset :]
        lines[first : last + 1] = text.splitlines(keepends=True)
    path.write_bytes(b"".join(lines))


class LazyNames(dict):
    """The built-in names of a module, where its functions look for a global that has not been imported yet."""

    def __init__(self, namespace: dict) -> None:
        super().__init__(vars(builtins))
        self.namespace, self.statements, self.running = namespace, {}, set()

    def __missing__(self, name: str) -> object:
        # ``from . import name`` first asks the package itself, and must not find the name there.
        if name not in self.statements or (key := (name, get_ident())) in self.running:
            raise KeyError(name)
        self.running.add(key)
        try:
            exec(self.statements[name], self.namespace)
        finally:
            self.running.remove(key)
        return self.namespace[name]


class LazyModule(types.ModuleType):
    def __getattr__(self, name: str) -> object:
        try:
            return self.__builtins__.__missing__(name)
        except KeyError:
            return super().__getattribute__(name)  # for the usual error


def import_lazily(namespace: dict, statements: dict[str, str]) -> None:
    """Defer imports. Eager ones would form cycles, load the optional libraries, and slow each subprocess."""
    if not isinstance(namespace["__builtins__"], LazyNames):
        namespace["__builtins__"] = LazyNames(namespace)
        sys.modules[namespace["__name__"]].__class__ = LazyModule
    namespace["__builtins__"].statements.update(statements)


class frozendict(dict):
    def __hash__(self) -> int:
        return hash(frozenset(self.items()))


def install() -> None:
    import typing_extensions

    vars(builtins).update(__lazy__=import_lazily, frozendict=frozendict, sentinel=typing_extensions.sentinel)
    for name in typing_extensions.__all__:
        vars(typing).setdefault(name, getattr(typing_extensions, name))


def pytest_runtest_setup(item) -> None:
    import inspect

    import pytest

    source = inspect.getsource(item.function) if isinstance(item, pytest.Function) else ""
    if feature := re.search("frozendict|sentinel|lazy_imports", item.nodeid + source):
        pytest.skip(f"Python 3.14 has no {feature[0]}")


if __name__ == "__main__":
    for each in Path(sys.argv[1]).rglob("*.py"):
        rewrite(each)
