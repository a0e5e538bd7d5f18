# SPDX-License-Identifier: Apache-2.0
"""The capture of a large state, which is compared with a replay of the log, and never stored."""

from collections.abc import Callable
from typing import Any, final


@final
class Outline:
    """
    A state that was encoded without any check, so that updates wait as briefly as possible.

    It is no ``bytes``, so that neither a type checker nor a file takes it for a snapshot. It may lack a field that has
    its default, and may not decode at all. It equals the outlines and the bytes with the same contents.

    Attributes:
        lacks_unset: Whether its pydantic models are JSON text, without their unset fields. It then equals no snapshot.
    """

    def __init__(self, data: bytes, decode: Callable[[bytes], Any], *, lacks_unset: bool = False) -> None:
        self._data, self._decode, self.lacks_unset = data, decode, lacks_unset

    def __len__(self) -> int:
        return len(self._data)

    def __eq__(self, other: object) -> bool:
        return self._data == (other._data if isinstance(other, Outline) else other)

    def decode(self) -> Any:
        """Return the state, for a comparison."""
        return self._decode(self._data)

    def deduplicate(self, data: bytes) -> bytes:
        """Return bytes equal to ``data``. If this outline has them too, only one copy stays in memory."""
        return self._data if self._data == data else data
