"""Imports point down the layers and form no cycle, including those inside functions and for type checkers only."""

import ast
from graphlib import TopologicalSorter
from importlib.util import resolve_name
from pathlib import Path

import wal

LAYERS = [
    "_errors _deprecation _options _times",
    "_disk",
    "_locations",
    "_segment",
    "_engine",
    "_codec",
    "_remote",
    "_wal",
    "_storage",
    "_log",
    "_queue",
    "_backup",
    "_rows",
    "_aio",
    "aio etcd prometheus stores testing",
    "wal",
    "_cli",
    "_compat archive cluster",
    "__main__",
]
"""From the bottom up."""

RANKS = {name: rank for rank, layer in enumerate(LAYERS) for name in layer.split()}
PACKAGE = Path(wal.__file__).parent


def import_graph(package):
    """Map each module of a package to the modules of that package that it imports."""
    files = {".".join(path.relative_to(package.parent).with_suffix("").parts): path for path in package.rglob("*.py")}
    graph = {name.removesuffix(".__init__"): set() for name in files}
    for name, path in files.items():
        imported = set()
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.Import):
                imported.update(alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom):
                source = resolve_name("." * node.level + (node.module or ""), name.rpartition(".")[0])
                members = (f"{source}.{alias.name}" for alias in node.names)
                imported.update(member if member in graph else source for member in members)
        graph[name.removesuffix(".__init__")] = imported & graph.keys()
    return graph


def rank(module):
    return RANKS[module.removeprefix("wal.").partition(".")[0]]


def test_imports_point_down_the_layers():
    graph = import_graph(PACKAGE)
    upward = [f"{module} imports {other}" for module in graph for other in graph[module] if rank(other) > rank(module)]
    assert not upward, "\n".join(upward)


def test_imports_form_no_cycle():
    graph = import_graph(PACKAGE)
    assert set(TopologicalSorter(graph).static_order()) == set(graph)  # a CycleError names the modules


def test_the_graph_has_every_form_of_import(tmp_path):
    sources = {
        "__init__": "from . import a",
        "a": "import os\ndef f():\n    from .b import name",
        "b": "if TYPE_CHECKING:\n    import p.a\nfrom p import name",
    }
    (tmp_path / "p").mkdir()
    for name, source in sources.items():
        (tmp_path / "p" / f"{name}.py").write_text(source)
    assert import_graph(tmp_path / "p") == {"p": {"p.a"}, "p.a": {"p.b"}, "p.b": {"p", "p.a"}}
