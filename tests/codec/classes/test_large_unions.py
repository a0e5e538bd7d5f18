"""The members of a recursive union share the work on their annotations, and are stored as each would be alone."""

import sys
from types import ModuleType

import pytest

import wal
from wal._codec import plan
from wal._codec.classes.unions import name_unions

CLASSES = {
    "dataclass": "@dataclasses.dataclass\nclass Node{}:\n    children: list[Node]\n",
    "converter": "@attrs.define\nclass Node{}:\n    children: list[Node] = attrs.field(converter=list)\n",
    "Struct": "class Node{}(msgspec.Struct):\n    children: list[Node]\n",
}


def define(monkeypatch, kind, count):
    monkeypatch.setitem(sys.modules, "nodes", module := ModuleType("nodes"))
    source = "import attrs, dataclasses, msgspec\n" + "".join(map(CLASSES[kind].format, range(count)))
    source += "type Node = " + " | ".join(f"Node{each}" for each in range(count))
    exec(source + "\n@dataclasses.dataclass\nclass Tree:\n    root: Node", vars(module))
    return module


@pytest.mark.parametrize("kind", CLASSES)
def test_the_members_do_not_each_rewrite_the_whole_union(monkeypatch, kind):
    rewritten = []
    monkeypatch.setattr(plan, "name_unions", lambda root, codec: rewritten.append(root) or name_unions(root, codec))
    nodes = define(monkeypatch, kind, 12)
    codec, tree = wal.JSON(nodes.Tree), nodes.Tree(nodes.Node0([nodes.Node11([])]))
    assert codec.decode(data := codec.encode(tree)) == tree
    assert [each.origin for each in rewritten] == [nodes.Tree]
    fresh = define(monkeypatch, kind, 12)
    alone = wal.JSON(fresh.Node0).encode(fresh.Node0([fresh.Node11([])]))
    assert alone == wal.JSON(nodes.Node0).encode(tree.root) and alone[:-2] in data
