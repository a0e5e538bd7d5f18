# SPDX-License-Identifier: Apache-2.0
"""Write the surviving section of a damaged ``WAL`` or storage as a new log in the same format."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from .._disk.files import CREATE, OPERATING_SYSTEM, File
from .._engine.directory import SegmentName
from .._segment.encoder import Encoder, encode
from .._segment.format import UNMARKED, Payload, RecordType
from .progress import SegmentProgress
from .survey import Section, Survey

_FS = OPERATING_SYSTEM


def rewrite_section(survey: Survey, section: Section, target: Path, meter: SegmentProgress) -> None:
    """Copy the saves of a section with a new CRC chain, and sync the files."""
    spans = section.spans
    with closing(_Segments(target)) as segments:
        if section is not survey.sections[0] or not spans or spans[0].start:
            _write_head(segments, survey, section)
        for span in spans:
            if not span.start:  # a span whose head is lost continues the previous segment
                segments.start(SegmentName.parse(span.path.name))
            for save in span.saves():
                segments.write([(frame.type, frame.data) for frame in save], marked=save[0].mark is not UNMARKED)
                meter.advance(span.path, save[-1].end)
        segments.finish()


def _write_head(segments: _Segments, survey: Survey, section: Section) -> None:
    """Start the log where the section does, with what the lost segment head would have said."""
    head: list[Payload] = [(RecordType.CRC, b""), (RecordType.METADATA, survey.metadata or b"")]
    before = section.before
    marker, state = survey.markers.get(before, (None, None))
    if before and (state := section.state if section.state is not None else state) is not None:
        head.append((RecordType.STATE, state))
    if marker is not None:
        head.append((RecordType.SNAPSHOT, marker))
    if survey.is_packed:
        head.append((RecordType.BATCH, b""))
    first_save = next(section.spans[0].saves()) if section.spans else None
    marked = first_save is None or first_save[0].mark is not UNMARKED
    segments.start(SegmentName(1, before + 1) if marker is None else SegmentName(min(before, 1), before))
    segments.write(head, marked=marked)


class _Segments:
    """Writes consecutively numbered segments."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._file: File | None = None
        self._sequence = self._offset = self._crc = 0
        self._marked = True

    def start(self, name: SegmentName) -> None:
        self._sequence = self._sequence + 1 if self._file else name.sequence
        if self._file:
            _FS.fsync(self._file.fd)
            self._file.close()
        self._file = File(_FS, self._directory / str(SegmentName(self._sequence, name.first_index)), CREATE)
        self._offset = 0

    def write(self, save: list[Payload], *, marked: bool) -> None:
        assert self._file
        data, self._crc = encode([save], self._crc, synced=True, marked=marked)
        self._file.write(data, self._offset)
        self._offset += len(data)
        self._marked = marked

    def finish(self) -> None:
        assert self._file
        _FS.fsync(self._file.fd)
        Encoder(self._file, self._offset, self._crc, marked=self._marked).write_footer()

    def close(self) -> None:
        if self._file:
            self._file.close()
