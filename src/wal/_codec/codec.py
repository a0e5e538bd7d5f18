# SPDX-License-Identifier: Apache-2.0
"""The codec protocol, and checks for common mistakes in its use."""

from __future__ import annotations

from inspect import getattr_static, isfunction
from typing import Protocol, TypeVar

from .json import JSON

V = TypeVar("V")


class Codec(Protocol[V]):
    """Serializes the values of a log. ``decode(encode(value))`` must equal the value."""

    def encode(self, value: V, /) -> bytes:
        """Serialize a value."""

    def decode(self, data: bytes, /) -> V:
        """Deserialize a value."""


def check_codec(codec: object) -> None:
    """Raise if this is neither a codec nor ``None``."""
    has_methods = all(callable(getattr(codec, name, None)) for name in ("encode", "decode"))
    if codec is JSON:
        raise TypeError("wal.JSON needs the classes of the values. Write codec=wal.JSON(Deposit, Withdrawal)")
    if isinstance(codec, type):
        if not has_methods:
            raise TypeError(f"the class {codec.__name__} is not a codec. Write codec=wal.JSON({codec.__name__})")
        if isfunction(getattr_static(codec, "encode")):  # neither a static method nor a class method
            raise TypeError(f"the class {codec.__name__} is not a codec. Write codec={codec.__name__}()")
    elif codec is not None and not has_methods:
        raise TypeError(f"a codec must have the methods encode and decode, as wal.JSON(Deposit) has, not {codec!r:.80}")
