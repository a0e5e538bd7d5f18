"""The documentation site, which ``make docs`` builds."""

from __future__ import annotations

from dataclasses import is_dataclass
from typing import Any, get_overloads, is_typeddict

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
    """Show how to create an object only if the docstring of its class describes the arguments or fields."""
    is_public = what not in ("class", "exception") or "Args:" in value.__doc__ or issubclass(value, tuple)
    return None if is_public or is_dataclass(value) or is_typeddict(value) else ("", None)


def show_return_type(_app: Any, what: str, _name: str, value: Any, _options: Any, signature: str, _: Any) -> Any:
    """Keep the return annotation, unless it depends on the arguments."""
    if what in ("function", "method") and not get_overloads(value):
        return signature, getattr(value, "__annotations__", {}).get("return")
    return None


def skip_fields_of_tuples(_app: Any, _what: str, _name: str, value: Any, skip: bool, _options: Any) -> bool:
    """The docstring of a named tuple describes its fields."""
    return skip or type(value).__name__ == "_tuplegetter"


def link_to_public_name(app: Any, env: Any, node: Any, text: Any) -> Any:
    """Signatures name classes by the private modules that define them."""
    name = f"wal.{node.get('reftarget', '').rpartition('.')[2]}"
    return env.domains["py"].resolve_xref(env, node["refdoc"], app.builder, "obj", name, node, text)


def setup(app: Any) -> None:
    app.connect("autodoc-process-signature", hide_private_constructors)
    app.connect("autodoc-process-signature", show_return_type)
    app.connect("autodoc-skip-member", skip_fields_of_tuples)
    app.connect("missing-reference", link_to_public_name)
