# SPDX-License-Identifier: Apache-2.0
"""
Descriptor ownership.

1. A descriptor has exactly one owner, and only the owner stores its number. A second owner would close it, the system
   would reuse the number, and the first would write into an unrelated file.
2. So neither an owner nor an object that contains one can be copied or pickled.
3. A forked child never unlocks, writes to, or drains an inherited descriptor, since that would act on its parent: see
   ``forks``. Positional reads share no state, so a child may continue to read.
"""

from __future__ import annotations

from typing import NoReturn


class Uncopyable:
    """Base class of objects that hold a descriptor, a connection or a thread. Copying or pickling is a TypeError."""

    __slots__ = ()

    def __reduce__(self) -> NoReturn:
        raise TypeError(f"an open {type(self).__name__} cannot be pickled or copied; pass its path or its URL")
