"""Stopping the steps of a page at every point, by a kill or a power cut, in a directory or at a ``file://`` URL."""

from contextlib import nullcontext
from unittest.mock import patch

import wal
from crash.shadow import plain_crashes, shadowed, syncs_replaced, write_out
from wal._disk import processes
from wal.testing import SimulatedDisk


class Place:
    """A log at ``path``, which is a directory or a URL."""

    def __init__(self, top, *, is_url):
        self._top = top
        self.is_url = is_url
        self.path = (top / "log").as_uri() if is_url else top / "log"

    def reader(self):
        return wal.open_reader(self.path) if self.is_url else nullcontext(wal.WALReader(self.path))

    def stops(self, prepare, steps, observe=lambda: None):
        """
        Call ``prepare`` and ``steps``. Then put back, in turn, each state that a stop in ``steps`` could have left.

        Yield what ``observe`` returned at the moment of that stop. The last moment is the end of ``steps``.
        """
        disk, boot, found, has_begun = SimulatedDisk(), processes.boot_id(), {}, False

        def moment():
            if has_begun:
                with syncs_replaced():
                    observed = observe()
                after_power_cuts = [(crash.files, boot ^ 1) for crash in plain_crashes(disk)]
                for files, next_boot in (disk.files(), boot), *after_power_cuts:
                    found[repr(observed), frozenset(files.items()), next_boot] = observed, files, next_boot

        with shadowed(self._top, disk, moment):
            prepare()
            has_begun = True
            steps()
        assert len(found) > 1
        for observed, files, next_boot in found.values():
            write_out(files, self._top)
            with syncs_replaced(), patch.object(processes, "boot_id", return_value=next_boot):
                yield observed
