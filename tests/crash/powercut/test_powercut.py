"""A log of each kind on real file systems, and the power fails. See ``cuts``."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest

import wal
from crash.plan import NO_LOG, SMALL, Plan, recovered_steps, write
from crash.powercut.cuts import Note, State, Work, cut_power, restarted
from crash.powercut.disks import (
    CANNOT_DELETE,
    TYPES,
    Recording,
    loop_device,
    make_image,
    mounted,
    recorded,
    run,
    why_not,
)
from support.formats import BOTH_FORMATS, stream_in_chunks_of, write_in_pieces_above
from wal import Entry
from wal._disk.files import OperatingSystem
from wal._values.log import Log

pytestmark = [pytest.mark.proof, pytest.mark.skipif(bool(why_not()), reason=f"no disks to record: {why_not()}")]

SIZES = 0, 50, 50, 700, 3000, 12_000, 60_000


class Steps(Work):
    """A ``WAL`` to which the steps of a plan are written."""

    def __init__(self, steps: int, seed: int = 7) -> None:
        super().__init__()
        self.steps = steps
        self.plan = Plan(seed, sizes=SIZES)
        self.begun["step"] = self.done["step"] = NO_LOG

    def live(self, path: Path, note: Note) -> None:
        """Recover the log if there is one, and write to it."""

        def report(what: str, number: int) -> None:
            if what != "synced":  # all saves are synced
                note(what, "step", number)

        number = recovered_steps(path, self.plan, self._promised)
        self.plan.branch(max(number, 0))
        note("recovered", "step", number)
        write(path, self.plan, number, self.steps, report, **SMALL)

    @property
    def _promised(self) -> dict[str, int]:
        return {"begun": self.begun["step"], "done": self.done["step"]}

    def noted(self, what: str, name: str, number: int) -> None:
        """Remember a promise."""
        if what == "recovered":
            self.plan.branch(max(number, 0))
            self.begun[name] = self.done[name] = number
        else:
            super().noted(what, name, number)

    def check(self, path: Path) -> None:
        """The log must have every acknowledged step."""
        number = recovered_steps(path, self.plan, self._promised)
        if number % 10 == 0:
            later = Plan(self.plan.seed, sizes=self.plan.sizes, branches=[*self.plan.branches, number])
            write(path, later, number, 3, lambda *_: None, **SMALL)


@pytest.mark.parametrize("name", TYPES)
def test_no_power_cut_loses_an_acknowledged_save(name, packed, recorder, ram, effort, count, monkeypatch):
    """After any power cut, all acknowledged saves are there, even if recoveries were cut before."""
    write_in_pieces_above(50_000, monkeypatch)
    stream_in_chunks_of(5000, monkeypatch)
    work = Steps(effort(quick=30, full=150, deep=150), seed=5 + (list(TYPES).index(name) + packed) % 3)
    runs, cuts = effort(quick=2, full=10, deep=200), effort(quick=15, full=400, deep=400)
    count(power_cuts=cut_power(recorder, ram, name, work, runs=runs, cuts=cuts))


def test_a_missing_sync_is_found(recorder: Path, ram: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The same test fails for a log that does not sync its saves."""
    monkeypatch.setattr(OperatingSystem, "fdatasync", staticmethod(lambda _: None))
    with pytest.raises((AssertionError, wal.WALError)):
        cut_power(recorder, ram, "ext4", Steps(100), runs=1, cuts=200)


@pytest.mark.parametrize("name", ["ext4", "xfs", "btrfs"])
@BOTH_FORMATS
def test_nothing_acknowledged_after_a_failed_sync_is_lost(name: str, recorder: Path, ram: Path) -> None:
    """
    A sync fails, the log is opened again, later saves are acknowledged, and the power is cut.

    Linux keeps what it could not write in its cache and marks it as written: a reopened log reads bytes that are not on
    the disk.
    """
    type, image = TYPES[name], ram / "disk.img"
    make_image(type, image)
    with recorded(recorder, type, image, Path("/dev/null")) as (place, notes):
        with wal.WAL.create(place / "log") as log:
            for index in range(1, 51):
                log.save(None, [Entry(index, b"good block" * 1000)])
            os.write(notes, b"fail")
            with pytest.raises(wal.WALFailedError):
                log.save(None, [Entry(51, b"bad block" * 1000)])
        os.write(notes, b"work")
        log, _, _, entries = wal.read_wal(place / "log")
        with log:
            for index in range(len(entries) + 1, len(entries) + 10):
                entries.append(Entry(index, b"new block" * 1000))
                log.save(None, entries[-1:])
            run("cp", "--sparse=always", image, ram / "crashed.img")
    with loop_device(ram / "crashed.img") as device, mounted(type, device, ram / "crashed") as place:
        log, _, _, found = wal.read_wal(place / "log")
        log.close()
        assert found == entries


class SharedLog(Work):
    """A log of ``wal.open`` with numbered values, to which two writers append."""

    def __init__(self, values: int, *, deletes_tail: bool) -> None:
        super().__init__()
        self.values = values
        self.deletes_tail = deletes_tail

    @staticmethod
    def value(number: int) -> bytes:
        """Return a value whose length depends on its number."""
        return b"%d" % number * SIZES[number % len(SIZES)]

    def live(self, path: Path, note: Note) -> None:
        """Append values."""
        logs: list[Log[bytes]] = [Log(path, None, segment_bytes=20_000) for _ in range(2)]
        last = logs[0].last_index
        note("done", "value", last)
        for number in range(last + 1, last + 1 + self.values):
            if self.deletes_tail and number == last + self.values // 2:
                (path / "tail").unlink()
            note("begun", "value", number)
            logs[number % 3 % 2].append(self.value(number))
            note("done", "value", number)
        for log in logs:
            log.close()

    def check(self, path: Path) -> None:
        """The log must have every acknowledged value, and accept new ones."""
        if not self.done["value"] and not path.exists():
            return
        with wal.open(path) as log:
            found = [*log]
            assert log.append(b"next") == len(found) + 1
        assert self.done["value"] <= len(found) <= self.begun["value"]
        assert found == [(number, self.value(number)) for number in range(1, len(found) + 1)]
        wal.verify(path)


@pytest.mark.parametrize("name", TYPES)
def test_no_power_cut_loses_a_value_of_several_writers(
    name: str, recorder: Path, ram: Path, effort: Callable[..., int], count: Callable[..., None]
) -> None:
    """After any power cut, all acknowledged values are there, in order."""
    work = SharedLog(effort(quick=30, full=100, deep=100), deletes_tail=name not in CANNOT_DELETE)
    runs, cuts = effort(quick=1, full=5, deep=50), effort(quick=15, full=50, deep=400)
    count(power_cuts=cut_power(recorder, ram, name, work, runs=runs, cuts=cuts))


def import_and_cut_power(name, finish, recorder, ram):
    """Import rows beside a running service, cut the power right after ``finish``, and return how many rows are lost."""
    type, image, recording = TYPES[name], ram / "disk.img", ram / "recording"
    make_image(type, image)
    run("cp", "--sparse=always", image, start := ram / "start.img")
    rows = [b"row %d" % number for number in range(5000)]
    with recorded(recorder, type, image, recording) as (place, notes), wal.open(place / "log") as service:
        service.append(b"an order")
        with wal.open(place / "log", sync=False) as importer:
            for row in rows:
                importer.append(row)
            finish(importer)
            os.write(notes, b"done import 1")
    state = State(start, work := Work())
    next(flush for flush in state.replay(Recording(recording)) if work.done["import"])
    state.cut("nothing", Random(0))
    with loop_device(state.crashed.path) as device, mounted(type, device, ram / "crashed") as place, restarted(2):
        with wal.open(place / "log") as log:
            found = log[:]
    state.close()
    assert found == [b"an order", *rows][: len(found)]
    return 1 + len(rows) - len(found)


@pytest.mark.parametrize("name", ["ext4", "xfs", "btrfs"])
@pytest.mark.parametrize("finish", [wal.Log.sync, wal.Log.close])
def test_no_power_cut_after_sync_or_close_loses_an_import_beside_a_service(name, finish, recorder, ram):
    assert import_and_cut_power(name, finish, recorder, ram) == 0


def test_a_power_cut_before_sync_or_close_loses_the_import(recorder, ram):
    """So the test above can fail."""
    assert import_and_cut_power("ext4", lambda _: None, recorder, ram) > 0
