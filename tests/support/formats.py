"""Running a test in etcd's format and in the packed one."""

from functools import partialmethod

import pytest

from wal._core.options import Settings

BOTH_FORMATS = pytest.mark.usefixtures("packed")

ETCD_FORMAT = pytest.mark.parametrize("packed", [False], ids=["etcd"], indirect=True)
"""Exempts one test of a module from ``BOTH_FORMATS``, because its subject is etcd's bytes."""


@pytest.fixture(params=[False, True], ids=["etcd", "packed"])
def packed(request, monkeypatch):
    """Sets the default of ``packed=`` in this process and its forks, and returns it."""
    if request.param:
        monkeypatch.setattr(Settings, "__init__", partialmethod(Settings.__init__, packed=True))
    return request.param


def write_in_pieces_above(size, monkeypatch):
    """Make a ``WAL`` treat any save above this size as a large one."""
    for name in (
        "_segments.format.encoder.PIECE_BYTES",
        "_core.segment_writer.PIECE_BYTES",
        "_segments.format.entries.BATCH_BYTES",
    ):
        monkeypatch.setattr(f"wal.{name}", size)


def stream_in_chunks_of(size, monkeypatch):
    """Make a snapshot above this size a large one, which is written and read in several calls."""
    monkeypatch.setattr("wal._core.snapshots.CHUNK_BYTES", size)
