# SPDX-License-Identifier: Apache-2.0
"""Decoding many records in one call of msgspec, as lines. An *envelope* is the ``{"Class": body}`` of a record."""

from collections.abc import Callable, Sequence
from typing import Any

from ..classes.libraries import import_msgspec
from .bulk import slice_run
from .serializers import decode_other

DecodeLines = Callable[[bytes], list[Any]]


def envelope_type(kinds: dict[str, Any]) -> Any:
    """Return the type of an envelope, which to msgspec is a Struct with a field for each stored name."""
    rename = {f"body{number}": name for number, name in enumerate(kinds)}
    fields = [(field, kinds[name], None) for field, name in rename.items()]
    return import_msgspec().defstruct("Envelope", fields, rename=rename, forbid_unknown_fields=True, gc=False)


def lines_decoder(kinds: dict[str, Any]) -> DecodeLines:
    """Return a function that decodes lines as envelopes. ``kinds`` has the type of the body for each stored name."""
    decode: DecodeLines = import_msgspec().json.Decoder(envelope_type(kinds), dec_hook=decode_other).decode_lines
    return decode


def read_envelopes(decode: DecodeLines, datas: Sequence[bytes]) -> list[Any]:
    """Return the envelopes of some records. Raise ``ValueError`` unless there are as many as records."""
    envelopes = []
    for part in slice_run(datas):
        envelopes += decode(b"\n".join(datas[part]))
    if len(envelopes) != len(datas):
        raise ValueError("a record is not one envelope")
    return envelopes


def bodies_of(envelopes: list[Any]) -> list[Any]:
    """Return what is in some envelopes. Raise ``ValueError`` unless there are as many bodies as envelopes."""
    if len(envelopes[0].__struct_fields__) == 1:
        bodies = [body for envelope in envelopes if (body := envelope.body0) is not None]
    else:
        astuple = import_msgspec().structs.astuple
        bodies = [body for envelope in envelopes for body in astuple(envelope) if body is not None]
    if len(bodies) != len(envelopes):
        raise ValueError("an envelope does not have one body")
    return bodies
