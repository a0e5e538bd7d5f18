"""
The directive ``name-tables``: for each page in this page's table of contents, a table of the names that it describes.

Each row has the first paragraph of the description, so the tables cannot fall behind the reference.
"""

from collections.abc import Iterator
from typing import Any

from docutils import nodes
from docutils.parsers.rst import Directive
from sphinx import addnodes
from sphinx.util.nodes import make_refnode


class Placeholder(nodes.General, nodes.Element):
    """Stands for the tables until all pages have been read."""


class NameTables(Directive):
    def run(self) -> list[nodes.Node]:
        return [Placeholder()]


def summary_of(content: addnodes.desc_content) -> nodes.paragraph:
    summary = content.next_node(nodes.paragraph).deepcopy()
    if summary.astext().endswith(":"):  # it introduces an example
        summary[-1] = nodes.Text(summary[-1].removesuffix(":") + ".")
    return summary


def rows_of(app: Any, page: str, target: str) -> Iterator[nodes.row]:
    for description in app.env.get_doctree(target).findall(addnodes.desc):
        if isinstance(description.parent, nodes.section):  # not a member of a class
            signature, content = description[0], description[-1]
            name = f"{signature['module']}.{signature['fullname']}".removeprefix("wal.")
            link = make_refnode(app.builder, page, target, signature["ids"][0], nodes.literal(text=name))
            yield nodes.row("", nodes.entry("", nodes.paragraph("", "", link)), nodes.entry("", summary_of(content)))


def tables_of(app: Any, page: str) -> Iterator[nodes.Element]:
    for target in app.env.toctree_includes[page]:
        title = nodes.Text(app.env.titles[target].astext())
        yield nodes.rubric("", "", make_refnode(app.builder, page, target, None, title), classes=["names"])
        columns = nodes.colspec(colwidth=30), nodes.colspec(colwidth=70)
        body = nodes.tbody("", *rows_of(app, page, target))
        yield nodes.table("", nodes.tgroup("", *columns, body, cols=2), classes=["colwidths-given"])


def fill_in(app: Any, doctree: nodes.document, page: str) -> None:
    for placeholder in list(doctree.findall(Placeholder)):
        placeholder.replace_self(list(tables_of(app, page)))


def setup(app: Any) -> dict[str, bool]:
    app.add_directive("name-tables", NameTables)
    app.connect("doctree-resolved", fill_in, priority=600)  # after api_links, so that only the names are links
    return {"parallel_read_safe": True}
