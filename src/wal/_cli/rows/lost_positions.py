# SPDX-License-Identifier: Apache-2.0
"""Find the consumers whose positions are damaged, in a store or in a replica."""

from collections.abc import Iterable
from pathlib import Path

from ..._backup.replication.points import unpack_text
from ..._backup.replication.replica import Replica
from ..._errors import CorruptionError
from ..._segments.directory.directory import CONSUMERS
from ..._segments.directory.findings import DamagedPositionError
from ..._values.local.position import is_damaged_position
from ..._values.remote.registry import Registry


def damaged_in_store(registry: Registry, names: Iterable[str]) -> list[CorruptionError]:
    """Return the errors that these consumers raise when they are opened."""
    found: list[CorruptionError] = []
    for positions in map(registry.positions, names):
        try:
            positions.bookmark_in(*positions.read_newest())
        except CorruptionError as error:
            found.append(DamagedPositionError(error.path, error.offset, error.reason))
    return found


def damaged_in_replica(replica: Replica) -> list[CorruptionError]:
    """Check the newest restore point. It has a damaged position only if no intact one was ever uploaded."""
    files = replica.manifest.files if replica.points.newest.number else {}
    reason = (
        "this position was already damaged when it was replicated. In the original log, call wal.remove_consumer, and"
        " restart the consumer with start= set to the index where it should continue"
    )
    return [
        DamagedPositionError(replica.points.path / name, 0, reason)
        for name in sorted(files)
        if name.startswith(f"{CONSUMERS}/") and is_damaged_position(Path(name), unpack_text(files[name].text))
    ]
