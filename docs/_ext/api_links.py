"""
Link API names to the reference, so that the pages stay plain Markdown and the docstrings plain text.

The first mention of a name in each section is linked, with or without arguments: ``read_wal``, ``wal.open(path)``,
``WAL.save``. A bare member, such as ``save`` or ``log.last_index``, could belong to several classes, so a page says
which ones it means. ``<!-- api: WAL FileStorage -->`` holds until the next such comment; the first match wins.

In a docstring, the first mention of a name is linked. It is looked up in the class that is being described, and then in
its module. The names of parameters are not linked.
"""

import re
import sys
from collections.abc import Iterable, Iterator
from typing import Any

from docutils import nodes
from sphinx import addnodes
from sphinx.util import logging
from sphinx.util.nodes import make_refnode

SCOPE = re.compile(r"<!-- api:(.*?)-->")
MENTION = re.compile(r"(?:@|await )?(?P<name>[A-Za-z_][\w.]*)(?:\(.*\))?")

# These are also variables, options, extras or other modules, so they are linked only with a prefix or as a call.
COMMON_WORDS = {"data", "entries", "entry", "index", "inspect", "metadata", "open", "snapshot", "state", "sync"}
COMMON_WORDS |= {"etcd", "prometheus", "stores", "testing"}

# The members of these variables belong to the same class on every page.
VARIABLES = {"recovered": "Recovered", "recovered.snapshot": "SnapshotData", "registry": "RecordRegistry"}
VARIABLES |= {"tx": "Transaction"}


def candidates(text: str, classes: list[str]) -> Iterator[str]:
    """Yield the full names that a piece of inline code may stand for, the most specific first."""
    mention = MENTION.fullmatch(text)
    if not mention or text in COMMON_WORDS:
        return
    name = mention["name"]
    prefix, _, member = name.rpartition(".")
    if name.startswith("wal."):
        yield name
    elif prefix in VARIABLES:
        yield f"wal.{VARIABLES[prefix]}.{member}"
    elif prefix not in sys.stdlib_module_names:
        if not prefix or prefix.islower():
            yield from (f"wal.{cls}.{member}" for cls in classes)
        yield f"wal.{name}"
        if name.startswith("Async"):
            yield f"wal.aio.{name}"


def is_linkable(node: nodes.Element) -> bool:
    while node := node.parent:
        if isinstance(node, (nodes.reference, nodes.title)):
            return False
    return True


def link(app: Any, page: str, node: nodes.literal, names: Iterable[str], linked: set[str]) -> None:
    """Link a piece of inline code to the first of the names that is in the reference, unless that is linked already."""
    objects = app.env.domains["py"].objects
    name = next((name for name in names if name in objects), None)
    if name and name not in linked:
        linked.add(name)
        target = objects[name]
        node.replace_self(make_refnode(app.builder, page, target.docname, target.node_id, node.deepcopy(), name))


def link_markdown(app: Any, doctree: nodes.document, page: str) -> None:
    objects = app.env.domains["py"].objects
    classes: list[str] = []
    linked: set[str] = set()
    for node in list(doctree.findall(nodes.Element)):
        if isinstance(node, nodes.section):
            linked.clear()
        elif isinstance(node, nodes.raw) and (scope := SCOPE.search(node.astext())):
            classes = scope[1].split()
            for unknown in (cls for cls in classes if f"wal.{cls}" not in objects):
                logging.getLogger(__name__).warning("wal.%s is not in the reference", unknown, location=node)
        elif isinstance(node, nodes.literal) and is_linkable(node):
            link(app, page, node, candidates(node.astext(), classes), linked)


def described_object(node: nodes.Element) -> addnodes.desc_signature | None:
    """Return the signature of the object whose docstring contains a node, or ``None`` outside such a docstring."""
    while node := node.parent:
        if isinstance(node, addnodes.desc):
            return node[0]
    return None


def link_docstrings(app: Any, doctree: nodes.document, page: str) -> None:
    modules = [name for name, module in app.env.domains["py"].modules.items() if module.docname == page]
    linked: dict[str, set[str]] = {}
    for node in list(filter(is_linkable, doctree.findall(nodes.literal))):
        text, signature = node.astext(), described_object(node)
        if signature is None:  # the docstring of a module
            name, scopes = "", modules
        elif text in (parameter[0].astext() for parameter in signature.findall(addnodes.desc_parameter)):
            continue
        else:
            name = f"{signature['module']}.{signature['fullname']}"
            scopes = [f"{signature['module']}.{signature['fullname'].partition('.')[0]}", *modules]
        names = candidates(text, [scope.removeprefix("wal.") for scope in scopes])
        link(app, page, node, names, linked.setdefault(name, {name}))


def link_names(app: Any, doctree: nodes.document, page: str) -> None:
    if app.env.doc2path(page).suffix == ".md":
        link_markdown(app, doctree, page)
    else:
        link_docstrings(app, doctree, page)


def setup(app: Any) -> dict[str, bool]:
    app.connect("doctree-resolved", link_names)
    return {"parallel_read_safe": True}
