# SPDX-License-Identifier: Apache-2.0
"""Print the newest snapshot of a log, and say what is wrong or missing."""

import json
from collections.abc import Iterable
from itertools import chain
from typing import Any

from ..._core.records.defaults import SnapshotMarker
from ..._core.records.registry import RecordRegistry
from ..._core.snapshots import SnapshotData
from ..._disk.shell import shell_quote
from ..._errors import RecordDecodeError
from ..._storage.machine_snapshots import VERSION, is_from_machine
from ..exits import ArgumentsError, Exit, describe, report_damage
from ..output import complain, text_or_hex, write_output
from ..progress import logged_nowhere
from .newest import find_newest
from .to_json import from_bytes, from_json, from_msgpack

_REGISTRY_ADVICE = "Pass the record classes of the log with --registry."


def show_snapshot(location: str, registry: RecordRegistry[Any] | None, *, full: bool) -> Exit:
    """Print a snapshot as one line of JSON. Only damage that keeps the log from opening counts as a problem."""
    try:
        with logged_nowhere():
            found = find_newest(location, registry)
    except RecordDecodeError as error:
        problem = str(error) if registry else f"the snapshot markers of {location} cannot be decoded"
        raise ArgumentsError(problem, _REGISTRY_ADVICE) from error
    if found.snapshot:
        _Line(location, full).show(found.snapshot, found.marker, is_damaged=found.damage is not None)
        for skipped in found.skipped:
            complain(f"A newer snapshot was skipped: {describe(skipped)}")
    if found.damage:
        return report_damage(found.damage, location)
    if not found.snapshot:
        complain(
            f"{location} has no snapshot of a storage or a state machine. Take one with save_snap or snapshot.",
            f"To see its records, including the markers of a plain WAL, run: wal dump {shell_quote(location)}",
        )
        return Exit.FOUND
    return Exit.OK


class _Line:
    """Writes the fields of a snapshot one by one, and then says which could not be decoded."""

    def __init__(self, location: str, full: bool) -> None:
        self._location, self._full = location, full
        self._notes: list[tuple[str, str]] = []

    def show(self, snapshot: SnapshotData, marker: bytes | None, *, is_damaged: bool) -> None:
        fields: dict[str, Any] = {"path": self._location, "index": snapshot.index}
        version = snapshot.metadata.removeprefix(VERSION)
        if is_machine := is_from_machine(snapshot) and version.removeprefix(b"-").isdigit():
            fields["version"] = int(version)
        elif snapshot.metadata:
            fields["metadata"] = text_or_hex(snapshot.metadata)
        write_output(json.dumps(fields | {"bytes": len(snapshot.data)})[:-1])
        if not is_machine and not (is_damaged and marker is None):  # a machine leaves its marker blank
            self._add_marker(marker, snapshot.index)
        if snapshot.data and not self._add("data", self._decode(snapshot.data, is_machine)) and self._full:
            self._add("hex", from_bytes(snapshot.data))
        write_output("}\n")
        for problem, next_step in self._notes:
            complain(f"{self._location}: {problem}", next_step)

    def _add(self, name: str, texts: Iterable[str] | None) -> bool:
        if texts is not None:
            for text in chain([f', "{name}": '], texts):
                write_output(text)
        return texts is not None

    def _add_marker(self, marker: bytes | None, index: int) -> None:
        if marker is None:
            self._notes.append(("the marker of the snapshot was not recognized", _REGISTRY_ADVICE))
        elif marker != SnapshotMarker(index).marshal() and not self._add("marker", from_json(marker)):
            digits = chain([', "hex": '], from_bytes(marker)) if self._full else ()
            self._add("marker", chain([f'{{"bytes": {len(marker)}'], digits, "}"))

    def _decode(self, data: bytes, is_machine: bool) -> Iterable[str] | None:
        """A machine does not note its codec. Only a single digit is both JSON and MessagePack."""
        if is_machine and len(data) == 1 and data.isdigit():
            self._notes.append((f"the state is {data[0]} with the default codec, or {data.decode()} in JSON", ""))
            return None
        try:
            if texts := from_json(data) or (from_msgpack(data) if is_machine else None):
                return texts
        except ModuleNotFoundError:
            self._notes.append(("the data is not JSON", "To decode the default format, run: pip install msgspec"))
            return None
        if not self._full:
            problem = "the data is in a format that only your program can decode"
            self._notes.append((problem, "To get its bytes, add: --full | jq -r .hex | xxd -r -p"))
        return None
