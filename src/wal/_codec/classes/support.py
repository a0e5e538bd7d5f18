# SPDX-License-Identifier: Apache-2.0
"""Whether msgspec supports a class, and if not, why."""

from collections.abc import Iterable
from typing import Any

from ..._errors import RecordTypeError
from .libraries import import_msgspec

IMPORT_ADVICE = "Import or define that name at the top level of its module, and not under TYPE_CHECKING"
INIT_VAR_ADVICE = (
    "An InitVar is not stored, so a read cannot pass it. Make it a field, or the argument of a class method that"
    " builds the instance"
)
_REMEDIES = {  # by a word of msgspec's error
    "`InitVar`": INIT_VAR_ADVICE,
    "takes_self": (
        "Such an attrs class cannot be a whole state or a key, or be in a NamedTuple, a TypedDict or an array-like"
        " Struct. Compute that default in __attrs_post_init__"
    ),
}
RECURSIVE_ALIAS = (
    "a `type` alias in its annotations refers to itself. Write typing.Any where it does, as in"
    " `type Json = int | str | list[Any]`, or move that field into a pydantic model"
)


def why_unsupported(cls: type, annotations: Iterable[Any] = ()) -> str | None:
    """
    Return the message for a class that msgspec does not support. With ``annotations``, only those are judged.

    Raises:
        RecordTypeError: It has a recursive alias. Then it is of no use to convert its fields one by one either.
    """
    inspect = import_msgspec().inspect
    try:
        info = inspect.type_info(tuple[*annotations] if annotations else cls)  # type: ignore[valid-type]
    except NameError as error:
        return f"{cls.__name__} cannot be stored: an annotation cannot be resolved ({error}). {IMPORT_ADVICE}"
    except RecursionError:
        raise RecordTypeError(f"{cls.__name__} cannot be stored: {RECURSIVE_ALIAS}") from None
    except (TypeError, AttributeError, SyntaxError, KeyError, NotImplementedError) as error:
        advice = "A union of classes may also allow None, but nothing else, and cannot be in a NamedTuple or TypedDict"
        advice = f"Serialize it yourself, or make {cls.__name__} a pydantic model. {advice}"
        advice = next((each for word, each in _REMEDIES.items() if word in str(error)), advice)
        return f"{cls.__name__} cannot be stored: {str(error).rstrip('.')}. {advice}"
    advice = "Use a dict" if issubclass(cls, dict) else "Make it a dataclass or a msgspec Struct"
    return f"{cls.__name__} cannot be stored. {advice}" if isinstance(info, inspect.CustomType) else None
