"""The signatures that the reference shows, with simplified types. The tests import this without Sphinx."""

import ast
import re
import sys
from annotationlib import Format, call_evaluate_function, get_annotations
from dataclasses import is_dataclass
from inspect import getsource, isasyncgenfunction, isclass, isgeneratorfunction, unwrap
from textwrap import dedent
from typing import Any, TypeVar, get_args, get_overloads

from constructors import FORWARDS_TO, has_public_constructor

import wal
import wal.aio
from wal._storage.location import Location

# See api/index.rst.
PLACEHOLDERS = {"V": "Value", "S": "State", "E": "Event", "T": "Result", "EntriesT": "Sequence[LogEntry]"}


class Simplifier(ast.NodeTransformer):
    """Rewrite an annotation of one module without its type variables and private aliases."""

    def __init__(self, value: Any) -> None:
        module = sys.modules[value.__module__]
        owner = getattr(module, value.__qualname__.partition(".")[0], None)
        variables = (*getattr(owner, "__type_params__", ()), *getattr(value, "__type_params__", ()))
        self.names = vars(module) | {each.__name__: each for each in variables}

    def visit_Name(self, node: ast.Name) -> ast.expr:
        value = self.names.get(node.id)
        if isinstance(value, TypeVar):
            return parse(value.__bound__.__name__ if value.__bound__ else PLACEHOLDERS.get(node.id, "Any"))
        if value is Location:
            return self.visit(parse(call_evaluate_function(value.evaluate_value, Format.STRING)))
        if get_args(value):
            return parse(re.sub(r"~?\b(\w+\.)+", "", repr(value)))
        return node

    def visit_Attribute(self, node: ast.Attribute) -> ast.AST:
        return ast.Name(node.attr) if ast.unparse(node.value) == "builtins" else self.generic_visit(node)

    def visit_Subscript(self, node: ast.Subscript) -> ast.AST:
        name, arguments = ast.unparse(node.value), getattr(node.slice, "elts", [node.slice])
        if name in ("Coroutine", "Opening"):
            return ast.Subscript(ast.Name("Awaitable"), self.visit(arguments[-1]))
        if name == "Unpack":
            return node.slice
        is_ours = name in wal.__all__ or name in wal.aio.__all__
        if name in ("os.PathLike", "Serializer") or (is_ours and all(map(self.is_open, arguments))):
            return node.value
        return self.generic_visit(node)

    def is_open(self, argument: ast.expr) -> bool:
        """Whether a type argument is left to the caller, so that the class alone says as much."""
        names = [node.id for node in ast.walk(argument) if isinstance(node, ast.Name)]
        defaults = "Any", "bytes", "list", "Sequence"
        return all(name in defaults or isinstance(self.names.get(name), TypeVar) for name in names)


def parse(expression: str) -> ast.expr:
    return ast.parse(expression, mode="eval").body


def public_types(value: Any) -> dict[str, ast.expr]:
    """Return the annotations of a function or a constructor. The overloads stand in where they say more."""
    if isclass(value):
        sources = value.__mro__ if is_dataclass(value) or issubclass(value, tuple) else [value.__init__]
    else:
        sources = [value]
    types, returns = {}, []
    for source in map(unwrap, sources):
        for variant in [source, *get_overloads(source)]:
            for name, text in get_annotations(variant, format=Format.STRING).items():
                if text == "Any":
                    continue
                simplified = Simplifier(variant).visit(parse(text))
                types.setdefault(name, simplified)
                if name == "return" and variant is not source:
                    returns.append(ast.unparse(simplified))
    if 0 < len(set(returns)) <= 2:  # more are easier to read in the implementation's words
        types["return"] = parse(" | ".join(dict.fromkeys(returns)))
    return types


def is_context_manager(function: Any) -> bool:
    wrapped = getattr(function, "__wrapped__", None)
    return isgeneratorfunction(wrapped) or isasyncgenfunction(wrapped)


def show_types(_app: Any, what: str, _name: str, value: Any, _options: Any, signature: str | None, _: Any) -> Any:
    """Show one annotated signature, where autodoc would list every overload with its type variables."""
    if what not in ("class", "exception", "function", "method") or not signature:
        return None
    if isclass(value) and (signature == "()" or not has_public_constructor(value)):
        return "", None
    types = public_types(value)
    if target := FORWARDS_TO.get(value):
        types = public_types(target) | types
        parameters = ast.parse(dedent(getsource(target.__init__))).body[0].args
        del parameters.args[0]  # self
    else:
        parameters = ast.parse(f"def function{signature.replace('<factory>', '...')}: ...").body[0].args
    for node in ast.walk(parameters):
        if isinstance(node, ast.arg):
            node.annotation = types.get(node.arg)
    returns = None if isclass(value) else types.get("return")
    if returns and is_context_manager(value):
        manager = "AsyncContextManager" if isasyncgenfunction(value.__wrapped__) else "ContextManager"
        returns = ast.Subscript(ast.Name(manager), returns.slice)
    return f"({ast.unparse(parameters)})", returns and ast.unparse(returns)
