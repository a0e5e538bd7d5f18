# SPDX-License-Identifier: Apache-2.0
"""Warning a program that would look for its state in the marker of a snapshot that a ``StateMachine`` took."""

from __future__ import annotations

from typing import Any

from .._codec.classes import field_names
from .._codec.messages import warn_caller
from .._core.records import RecordRegistry, SnapshotMarker
from .recovered import Recovered

VERSION = b"wal.StateMachine version "
"""The metadata of a machine's snapshot is this, followed by the version in decimal."""


def warn_of_blank_marker(path: object, registry: RecordRegistry[Any, Any], recovered: Recovered[Any, Any, Any]) -> None:
    """
    Warn if a machine saved only an index as the marker, and the registered class has filled its other fields in.

    A machine that used the same class gets no warning. Its markers have default values too, but a program that shares
    a registry with a machine is expected to know where the state is.
    """
    snapshot, marker, stored = recovered.snapshot, recovered.marker, recovered._marker_data
    if snapshot is None or marker is None or not snapshot.metadata.startswith(VERSION):
        return
    is_default = stored == SnapshotMarker(snapshot.index).marshal()
    if is_default and _has_other_fields(marker) and registry.snapshot_codec.marshal(marker) != stored:
        warn_caller(
            f"{path}: snapshot {snapshot.index} was taken by a StateMachine, so its state is in recovered.snapshot."
            f" recovered.marker has only the index: the other fields of {registry.snapshot_codec.name} have their"
            " defaults, and recovered.entries lacks the entries that the snapshot covers"
        )


def _has_other_fields(marker: Any) -> bool:
    names = field_names(marker.__class__)
    return names is None or any(name != "index" for name in names)
