"""Every crash of a simulated disk: what a kill or a power cut leaves at any moment is recovered and checked."""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial
from typing import Self

import wal
from crash.plan import METADATA, SMALL, Plan, recover
from wal import Entry
from wal.testing import SimulatedDisk

PATH = SimulatedDisk.top / "log"

Files = dict[str, bytes | None]
Check = Callable[[SimulatedDisk, int, int], object]
"""``check(disk, first, last)`` raises unless the crashed disk has a log with this many steps."""


class Watch:
    """
    Tries, before each change of a disk, every crash that can happen there.

    Args:
        disk: The disk that is about to be used.
        check: What to do with each crashed disk.
        subsets: How many random parts of the changes that are not synced are tried at each moment.
        seed: Chooses them.

    Attributes:
        failure: What ``check`` raised first, and for which crash. After that, no more crashes are tried.
        crashes: How many different crashes were tried.
    """

    def __init__(self, disk: SimulatedDisk, check: Check, *, subsets: int = 1, seed: int = 0) -> None:
        self.disk = disk
        self.failure = ""
        self.crashes = 0
        self.promised = {"begun": -1, "done": -1, "synced": -1}
        self._check = check
        self._subsets = subsets
        self._random = random.Random(seed)
        self._seen: set[object] = set()

    def report(self, what: str, number: int) -> None:
        """Note what the writer promises from now on; see ``plan.Report``."""
        self.promised[what] = number
        self._seen.clear()

    def look(self, what: str = "the end") -> None:
        """Try every crash that can happen now."""
        self._try("a kill", self.disk.files(), self.disk.killed, self.promised["done"], what)
        for name, files in self.disk.crashes(self._random, subsets=self._subsets):
            self._try(name, files, partial(SimulatedDisk, files), self.promised["synced"], what)

    def _try(self, name: str, files: Files, crashed: Callable[[], SimulatedDisk], first: int, what: str) -> None:
        key = name == "a kill", frozenset(files.items())
        if key in self._seen or self.failure:
            return
        self._seen.add(key)
        self.crashes += 1
        try:
            self._check(crashed(), first, self.promised["begun"])
        except Exception as error:
            self.failure = f"{name}, just before the call {what!r}: {error!r}"

    def __enter__(self) -> Self:
        self.disk.before_change = self.look
        return self

    def __exit__(self, *_: object) -> None:
        self.disk.before_change = lambda _: None


def check(plan: Plan, disk: SimulatedDisk, first: int, last: int) -> None:
    """
    Recover a crashed log. It must hold ``first`` to ``last`` steps of the plan, durably, and accept new saves.

    What was cut off must be in a backup.
    """
    before = disk.files()
    if not wal.exists(PATH, fs=disk):
        plan.identify(None, first, last)
        wal.WAL.create(PATH, METADATA, fs=disk, **SMALL).close()
        return
    log, found = recover(PATH, plan, fs=disk, **SMALL)
    number = plan.identify(found, first, last)
    with log:
        if log.repaired:
            _check_backup(before, disk.synced_files(), log.repaired)
        again, found_again = recover(PATH, plan, fs=SimulatedDisk(disk.synced_files()))
        again.close()
        assert found_again == found, "what was read was not durable"
        entry = Entry(log.last_index + 1, b"one more")  # short, so that old bytes may follow it
        log.save(None, [entry])
    after = plan.contents(number)
    again, found_again = recover(PATH, plan, fs=SimulatedDisk(disk.synced_files()))
    again.close()
    assert found_again == after._replace(entries=(*after.entries, entry)), "a new save is lost"
    assert not [name for name in disk.files() if name.endswith(".tmp")]


def _check_backup(before: Files, after: Files, report: wal.RepairReport) -> None:
    assert report.backup is not None
    segment = before[report.path.relative_to(SimulatedDisk.top).as_posix()]
    backup = after[report.backup.relative_to(SimulatedDisk.top).as_posix()]
    assert segment is not None
    assert backup is not None
    assert segment[report.offset :].rstrip(b"\0") == backup.rstrip(b"\0"), "the backup lacks what was cut off"
