"""A file system that skips every sync: quick, and the same bytes as long as the power stays on."""

from __future__ import annotations

from wal._disk.files import OperatingSystem


class Unsynced(OperatingSystem):
    """The real file system, without syncs."""

    def fsync(self, fd: int) -> None:
        pass

    def fdatasync(self, fd: int) -> None:
        pass


UNSYNCED = Unsynced()
