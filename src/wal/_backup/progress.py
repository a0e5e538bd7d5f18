# SPDX-License-Identifier: Apache-2.0
"""Report how far a copy, or a pass over the segments of a log, has got."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from .._engine.directory import SegmentName
from .._engine.inspection import PROGRESS_BYTES, Progress


class ByteProgress:
    """Translates chunks into calls of ``progress(done, total)``. ``total`` is an estimate, and may be raised."""

    def __init__(self, progress: Progress | None, total: int) -> None:
        self._progress, self.total, self.done = progress, total, 0

    def count(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        """Pass chunks on, and count each once it has been used."""
        for chunk in chunks:
            yield chunk
            self.done += len(chunk)
            if self._progress:
                self._progress(min(self.done, self.total), self.total)

    def finish(self) -> None:
        """Note that everything is done."""
        if self._progress:
            self._progress(self.total, self.total)


class SegmentProgress:
    """Translates positions in segments into calls of ``progress(bytes_done, bytes_total)``, about one per MiB."""

    def __init__(self, directory: Path, names: Iterable[SegmentName], progress: Progress | None) -> None:
        self._progress = progress
        self._starts: dict[str, int] = {}
        self._total = self._next = 0
        for name in map(str, names) if progress else ():
            self._starts[name] = self._total
            with suppress(FileNotFoundError):
                self._total += (directory / name).stat().st_size

    def advance(self, segment: Path, offset: int) -> None:
        """Note that everything before this position is done."""
        if self._progress and (done := self._starts.get(segment.name, self._total) + offset) >= self._next:
            self._next = done + PROGRESS_BYTES
            self._progress(min(done, self._total), self._total)

    def finish(self) -> None:
        """Note that everything is done."""
        if self._progress:
            self._progress(self._total, self._total)
