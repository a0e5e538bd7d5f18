# SPDX-License-Identifier: Apache-2.0
"""Report how far a copy has got."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from .._engine.inspection import Progress


class ByteProgress:
    """Translates chunks into calls of ``progress(done, total)``. ``total`` is an estimate, and may be raised."""

    def __init__(self, progress: Progress | None, total: int) -> None:
        self.progress, self.total, self.done = progress, total, 0

    def count(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        """Pass chunks on, and count each once it has been used."""
        for chunk in chunks:
            yield chunk
            self.done += len(chunk)
            if self.progress:
                self.progress(min(self.done, self.total), self.total)

    def finish(self) -> None:
        """Note that everything is done."""
        if self.progress:
            self.progress(self.total, self.total)
