# SPDX-License-Identifier: Apache-2.0
"""Find the last index of a ``WAL`` that was restored, copied or salvaged. No writer has published that yet."""

from pathlib import Path

from ..._backup.record_indexes import RecordIndexes
from ..._disk.files import OPERATING_SYSTEM
from ..._inspection.inspection import salvage_segments
from ..._segments.directory.directory import list_segments
from ..._segments.directory.high_water import LIVE, read_high_water_mark
from ..._segments.directory.kinds import is_value_log
from ..._segments.directory.locks import has_writer
from ..._segments.directory.save_reader import SaveReader
from ..._segments.format.format import RecordType
from ..._segments.format.truncation import decode_truncation

_FS = OPERATING_SYSTEM


def is_unopened_backup(path: Path) -> bool:
    """Return whether this is a ``WAL`` whose file ``live`` is still that of ``add_backup_mark``."""
    has_backup_mark = (path / LIVE).exists() and read_high_water_mark(path / LIVE) is None
    return has_backup_mark and not is_value_log(path) and not has_writer(path)


def read_last_entry(path: Path) -> int | None:
    """Scan the last segment for the log's last index. Return ``None`` if that takes the record classes."""
    names, indexes = list_segments(_FS, path)[-1:], RecordIndexes()
    indexes.calibrate(salvage_segments(_FS, path, names))
    last: tuple[int, bytes] | None = None  # the last entry, batch or truncation
    markers: list[bytes] = []  # those after it, which may be ahead of the entries
    for block in SaveReader(_FS, path, names).blocks():
        for type, data in zip(block.types, block.data, strict=True):
            if type == RecordType.SNAPSHOT:
                markers.append(data)
            elif data and type in (RecordType.ENTRY, RecordType.BATCH, RecordType.TRUNCATE):
                last, markers = (type, data), []
    index: int | None
    if last is None:
        index = max(names[0].first_index - 1, 0)
    elif last[0] == RecordType.TRUNCATE:
        truncation, marker = decode_truncation(last[1])
        index, markers = truncation.last_index, [marker, *markers] if marker else markers
    else:
        index = (indexes.entries(RecordType(last[0]), last[1]) or [None])[-1]
    found = [index, *map(indexes.marker, markers)]
    return None if None in found else max(each or 0 for each in found)
