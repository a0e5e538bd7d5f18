"""The documentation site, which ``make docs`` builds."""

from __future__ import annotations

from dataclasses import fields, is_dataclass
from inspect import isasyncgenfunction, isgeneratorfunction
from typing import Any, get_overloads, is_typeddict

from sphinx.addnodes import pending_xref

import wal

project = "wal"
author = "the authors of wal"
release = wal.__version__

extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon"]
myst_heading_anchors = 3

autodoc_default_options = {"members": True}
autodoc_inherit_docstrings = False
autodoc_member_order = "bysource"
autodoc_preserve_defaults = True
autodoc_typehints = "none"  # otherwise every overload is listed
napoleon_custom_sections = [("Attributes", "params_style")]  # an attribute ``bytes`` is not the type in signatures
python_maximum_signature_line_length = 100
python_use_unqualified_type_names = True

html_theme = "furo"
html_title = f"wal {release}"
html_show_copyright = False
html_show_sourcelink = False
html_static_path = ["_static"]
html_css_files = ["manual.css"]


def hide_private_constructors(_app: Any, what: str, _name: str, value: Any, *_: Any) -> tuple[str, None] | None:
    """Show the arguments only of classes that users instantiate or unpack."""
    if what not in ("class", "exception") or value in (wal.MemoryStorage, wal.Snapshotter):
        return None
    has_fields = is_dataclass(value) and not any(field.name.startswith("_") for field in fields(value))
    is_public = "Args:" in value.__doc__ or has_fields or issubclass(value, tuple) or is_typeddict(value)
    return None if is_public else ("", None)


def is_context_manager(function: Any) -> bool:
    wrapped = getattr(function, "__wrapped__", None)
    return isgeneratorfunction(wrapped) or isasyncgenfunction(wrapped)


def show_return_type(_app: Any, what: str, _name: str, value: Any, _options: Any, signature: str, _: Any) -> Any:
    """Keep the return annotation, unless an overload or a context manager changes the type."""
    if what in ("function", "method") and not get_overloads(value) and not is_context_manager(value):
        return signature, getattr(value, "__annotations__", {}).get("return")
    return None


def skip_redundant_members(_app: Any, _what: str, _name: str, value: Any, skip: bool, _options: Any) -> bool:
    """Skip the fields of named tuples, which their class describes, and methods that only point to a protocol."""
    return skip or type(value).__name__ == "_tuplegetter" or value.__doc__ == "See ``FileSystem``."


def protect_colons(_app: Any, what: str, _name: str, _value: Any, _options: Any, lines: list[str]) -> None:
    """Napoleon takes the text before an attribute's first colon for its type, so supply an empty one."""
    if what in ("attribute", "property") and lines and ": " in lines[0]:
        lines[0] = f": {lines[0]}"


def match_types_exactly(_app: Any, doctree: Any) -> None:
    """Sphinx's fuzzy search for classes would link ``bytes`` to ``LogReport.bytes``."""
    for node in doctree.findall(pending_xref):
        if node.get("reftype") == "class":
            node["reftype"] = "obj"
            node.attributes.pop("refspecific", None)


def link_to_public_name(app: Any, env: Any, node: Any, text: Any) -> Any:
    """Signatures name classes by the private modules that define them."""
    name = f"wal.{node.get('reftarget', '').rpartition('.')[2]}"
    return env.domains["py"].resolve_xref(env, node["refdoc"], app.builder, "obj", name, node, text)


def setup(app: Any) -> None:
    app.connect("autodoc-process-signature", hide_private_constructors)
    app.connect("autodoc-process-signature", show_return_type)
    app.connect("autodoc-skip-member", skip_redundant_members)
    app.connect("autodoc-process-docstring", protect_colons, priority=400)
    app.connect("doctree-read", match_types_exactly)
    app.connect("missing-reference", link_to_public_name)
