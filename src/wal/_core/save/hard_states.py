# SPDX-License-Identifier: Apache-2.0
"""Comparing two hard states, of which the log knows no attribute but ``committed``."""

from __future__ import annotations

from typing import Any

from ..._calls import raise_interrupt
from ..records import RecordCodec
from .numbering import copy_with
from .round_trip import attributes_of


def differ_only_in_committed(codec: RecordCodec, one_data: bytes, other_data: bytes) -> bool:
    """Return whether two marshalled hard states are known to be equal, except perhaps for ``committed``."""
    if one_data == other_data:
        return True
    one, other = codec.unmarshal(one_data), codec.unmarshal(other_data)
    for comparison in _have_equal_attributes, _marshal_alike:
        try:
            if comparison(codec, one, other):
                return True
        except Exception as error:  # the class does not allow this kind of comparison
            raise_interrupt(error)
    return False


def _have_equal_attributes(codec: RecordCodec, one: Any, other: Any) -> bool:
    """Only the attribute that holds ``committed`` may differ. It may have another name, such as ``commit`` in etcd."""
    mine, theirs = attributes_of(one), attributes_of(other)
    if not mine or not theirs or mine.keys() != theirs.keys():
        return False
    differences = [(mine[name], theirs[name]) for name in mine if mine[name] != theirs[name]]
    return differences in ([], [(one.committed, other.committed)])


def _marshal_alike(codec: RecordCodec, one: Any, other: Any) -> bool:
    """This serves a class that keeps its values in another object, such as a protobuf message."""
    return codec.marshal(copy_with(one, "committed", other.committed)) == codec.marshal(other)
