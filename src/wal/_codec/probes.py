# SPDX-License-Identifier: Apache-2.0
"""Probes, which test that a record has certain fields at the speed of msgspec: by decoding it as a type with those."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Union

from .classes import import_msgspec
from .serializers import decode_other
from .shapes import Field, Shape

Required = Callable[[Shape], list[Field]]


def make_probe(roots: dict[str, Shape], required: Required) -> Callable[[bytes], bool]:
    """Return a function that says whether values, one on each line, are known to have some fields."""
    try:
        msgspec = import_msgspec()
        decode = lines_decoder({name: _probe(root, required, ()) for name, root in roots.items()})
    except (ModuleNotFoundError, TypeError, ValueError):  # as for a union of classes without msgspec's tags
        return lambda lines: False

    def passes(data: bytes) -> bool:
        try:
            decode(data)
        except (msgspec.DecodeError, RecursionError):
            return False
        return True

    return passes


def lines_decoder(kinds: dict[str, Any]) -> Any:
    """Return a decoder for lines of ``{"Class": body}``, which to msgspec is a Struct with a field for each class."""
    msgspec, rename = import_msgspec(), {f"body{number}": name for number, name in enumerate(kinds)}
    fields = [(field, kinds[name], None) for field, name in rename.items()]
    envelope = msgspec.defstruct("Envelope", fields, rename=rename, forbid_unknown_fields=True, gc=False)
    return msgspec.json.Decoder(envelope, dec_hook=decode_other).decode_lines


def _probe(shape: Shape, required: Required, outer: tuple[Shape, ...]) -> Any:
    msgspec = import_msgspec()
    if shape in outer or not any(map(required, shape.walk())):  # a record has one version of each class
        return msgspec.Raw
    args = [_probe(each, required, (*outer, shape)) for each in shape.args]
    if shape.is_choice:
        members = [each for each in args if each is not msgspec.Raw]
        return Union[*members, str, float, bool, None] if members else msgspec.Raw
    if args:
        return (dict[str, args[1]] if len(args) == 2 else list[args[0]]) if shape.is_variadic else tuple[*args]  # type: ignore[valid-type]
    fields = []
    for number, each in enumerate(shape.fields):
        declaration = msgspec.field(name=each.key, default=msgspec.NODEFAULT if each in required(shape) else None)
        fields.append((f"field{number}", _probe(each.shape, required, (*outer, shape)), declaration))
    config = getattr(shape.origin, "__struct_config__", None)
    options = {"tag": config.tag, "tag_field": config.tag_field} if config else {}
    return msgspec.defstruct("Probe", fields, kw_only=True, gc=False, array_like=shape.is_positional, **options)
