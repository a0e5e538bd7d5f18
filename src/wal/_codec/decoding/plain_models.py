# SPDX-License-Identifier: Apache-2.0
"""
Decoding a run of plain pydantic models without a ``DriftCheck``, which would parse each record a second time.

With ``extra="forbid"``, pydantic itself raises for a key that it would drop. That proves nothing if a validator can
hide the key, or a union can take another member, so the schema must be plain. This shortcut never refuses a record:
after any error, the caller decodes the run in the usual way.
"""

from collections.abc import Callable, Collection, Sequence
from functools import partial
from itertools import repeat
from typing import Any

from ..classes.libraries import is_model
from ..classes.models import model_parser
from ..classes.shapes import Shape
from ..encoding.record_endings import DROPPABLE
from ..encoding.serializers import model_functions
from ..encoding.unset_fields import Endings, read_alike, read_unset
from ..evolution.drift import PlanView, with_doubtful_defaults
from ..exactness.model_schemas import is_plain_schema

_Decode = Callable[[bytes], Any]


def plain_models_reader(plans: Collection[PlanView]) -> Callable[[Sequence[bytes]], list[Any]] | None:
    """If all classes are plain, return a function that decodes a run. It may raise, or return nothing."""
    if not all(_is_plain(plan.shape) for plan in plans):
        return None
    return partial(_read, {plan.start.removesuffix(b'":'): _strict_decoder(plan.shape) for plan in plans})


def _is_plain(root: Shape) -> bool:
    if not is_model(root.origin) or not is_plain_schema(model_parser(root.origin)[1], root):
        return False
    if any(each.keeps_other_keys for each in root.walk()) or DROPPABLE in root.names:
        return False  # the first would lose its extras, and the second take the list of droppable fields for a field
    return not any(with_doubtful_defaults(each) for field in root.fields for each in field.shape.walk())


def _strict_decoder(root: Shape) -> _Decode:
    """The decoder also raises if a record lacks a field whose default may vary."""
    parse: Any = model_functions(root.origin)[1]
    decode = partial(parse, extra="forbid")
    required = {each.name for each in with_doubtful_defaults(root)}

    def read(body: bytes) -> Any:
        value = decode(body)
        if not required <= value.__pydantic_fields_set__:
            raise ValueError("a default may vary")
        return value

    return read if required else decode


def _read(decoders: dict[bytes, _Decode], datas: Sequence[bytes]) -> list[Any]:
    first = datas[0].partition(b'":')[0]
    if values := read_alike(decoders[first], datas, first + b'":'):
        return values
    split, endings = map(bytes.partition, datas, repeat(b'":')), Endings()
    values = [read_unset(decoders[start], rest[:-1], endings) for start, _, rest in split if rest[-1:] == b"}"]
    return values if len(values) == len(datas) else []
