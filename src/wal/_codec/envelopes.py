# SPDX-License-Identifier: Apache-2.0
"""Decoding a run of values in one call of msgspec, to which ``{"Class": body}`` is a Struct with a field per class."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from .classes import import_msgspec
from .drift import make_probe, may_drift
from .plan import Plan
from .serializers import decode_other


def make_run_reader(plans: dict[str, Plan]) -> Callable[[Sequence[bytes]], list[Any] | None] | None:
    """
    Return a function that decodes values with these stored names, or ``None`` if msgspec alone cannot decode them.

    Where the function raises or returns ``None``, the values must be decoded one by one.
    """
    if not all(plan.is_msgspec_only and name.replace(".", "_").isidentifier() for name, plan in plans.items()):
        return None
    msgspec, shapes = import_msgspec(), [plan.shape for plan in plans.values()]
    names, astuple = {f"body{number}": name for number, name in enumerate(plans)}, msgspec.structs.astuple

    def decoder(*types: Any) -> Any:
        fields = [(field, type, None) for field, type in zip(names, types, strict=True)]
        envelope = msgspec.defstruct("Envelope", fields, rename=names, forbid_unknown_fields=True, gc=False)
        return msgspec.json.Decoder(envelope, dec_hook=decode_other).decode_lines

    decode = decoder(*(plan.cls for plan in plans.values()))
    is_harmless = make_probe(shapes, decoder) if any(map(may_drift, shapes)) else None

    def read(datas: Sequence[bytes]) -> list[Any] | None:
        lines = b"\n".join(datas)
        if is_harmless and not is_harmless(lines):
            return None
        try:
            envelopes = decode(lines)
        except msgspec.DecodeError:  # as for a name that needs an upgrade
            return None
        if len(names) == 1:
            values = [body for envelope in envelopes if (body := envelope.body0) is not None]
        else:
            values = [body for envelope in envelopes for body in astuple(envelope) if body is not None]
        return values if len(values) == len(envelopes) == len(datas) else None

    return read
