"""
An exhaustive search of how several processes append to one log (see ``wal._values.local.shared_writer``).

Two processes append. Any of them may be killed between any two steps, the machine may lose power at any moment, a sync
may fail, the system may drop a page that it could not write, and someone may delete the file ``tail``. The search
visits every state that this can lead to. Each rule can be left out, to see that the search notices.

A segment is a list of frames. Opening and recovery are single steps here, since a process that is killed in the middle
of them leaves nothing that the next recovery does not handle. Footers are left out, too.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import product
from typing import NamedTuple

RULES = {
    "lock": "1: one commit at a time",
    "acknowledge last": "1: acknowledge after the sync",
    "look after the end": "2: look at the bytes after the published end",
    "write again": "3 and 7: write and sync again what a dead process left",
    "truncate": "4: truncate a torn write",
    "read the disk": "5: whoever is alone ignores the tail file",
    "stop all": "6: after a failed sync, nobody appends until somebody opens the log",
    "published only": "9: readers stop at the published end",
    "end of file": "10: at the end of a file, look for a new segment",
    "by path": "11: open the tail file again by its path",
    "keep the end": "14: never remove the segment that the tail names",
}


class Frame(NamedTuple):
    value: int  # 0: its start reads as zeros
    whole: bool
    disk: bool  # it is durable
    lost: bool  # a sync of it has failed: it is in memory, and no later sync writes it


class Tail(NamedTuple):
    segment: int
    end: int
    failed: bool = False


class Process(NamedTuple):
    at: str  # out, idle, locked, ready, wrote, synced, dead
    left: int  # values still to append
    file: int = -1  # which tail file it has open
    segment: int = 0
    end: int = 0
    value: int = 0  # what it is writing


def without_start(frames: tuple[Frame, ...], place: int) -> tuple[Frame, ...]:
    """Return what is left of some frames if one of them loses its first page, which then reads as zeros."""
    frame = frames[place]._replace(whole=False)
    rest = frames[place + 1 :] or (frame,)
    return (*frames[:place], frame._replace(value=0), *rest)


class World(NamedTuple):
    old: tuple[tuple[Frame, ...], ...]  # segments that are complete
    last: tuple[Frame, ...]  # the last segment
    tails: tuple[Tail | None, ...]  # the content of each tail file that ever was
    path: int  # which of them is there now; -1: none
    pages: frozenset[Tail | None]  # what a power cut may leave of it
    owner: int  # who has the lock; -1: nobody
    processes: tuple[Process, ...]
    acknowledged: frozenset[int]
    seen: tuple[int, ...]  # what a reader has read
    next: int
    kills: int
    cuts: int
    fails: int
    deletions: int
    rotations: int
    trims: int
    removed: int = 0  # the oldest segments that are gone


class BrokenError(Exception):
    """The protocol has failed."""


def intact(frames: tuple[Frame, ...]) -> tuple[Frame, ...]:
    """Return the frames before the first one that is not whole."""
    return frames[: next((i for i, frame in enumerate(frames) if not frame.whole), len(frames))]


class Model:
    """The protocol without some of its rules."""

    def __init__(self, *without: str) -> None:
        self.rules = RULES.keys() - set(without)

    def search(self, appends: int = 1, processes: int = 2, **events: int) -> tuple[int, str, list[str]]:
        """Return the number of states, what failed, and the steps that led there."""
        limits = {"kills": 0, "cuts": 0, "fails": 0, "deletions": 0, "rotations": 0, "trims": 0} | events
        start = World(
            (), (), (), -1, frozenset({None}), -1, (Process("out", appends),) * processes, frozenset(), (), 1, **limits
        )
        before: dict[World, tuple[World, str] | None] = {start: None}
        queue = deque([start])
        while queue:
            world = queue.popleft()
            try:
                check(world)
                for name, following in self.steps(world):
                    following = simplify(following)
                    if following not in before:
                        before[following] = world, name
                        queue.append(following)
            except BrokenError as error:
                trace = []
                while step := before[world]:
                    world, name = step
                    trace.append(name)
                return len(before), str(error), trace[::-1]
        return len(before), "", []

    def steps(self, world: World) -> Iterator[tuple[str, World]]:
        """Yield everything that may happen next."""
        for number, process in enumerate(world.processes):
            for name, following in getattr(self, process.at)(world, number, process):
                yield f"{number} {name}", following
            if process.at not in ("out", "dead") and world.kills:
                yield f"{number} is killed", leave(world, number, "dead")._replace(kills=world.kills - 1)
        if world.cuts:
            yield from self.power_cut(world)
        if world.path >= 0 and world.deletions:
            yield "tail is deleted", world._replace(path=-1, deletions=world.deletions - 1, pages=frozenset({None}))
        for place, frame in enumerate(world.last):
            if frame.lost and frame.whole:
                yield "a page is dropped", world._replace(last=without_start(world.last, place))
        if world.path >= 0 and (tail := world.tails[world.path]):
            if tail.segment < world.removed and any(process.at == "idle" for process in world.processes):
                raise BrokenError("readers do not find the end, since that segment was removed")
            segments = (*world.old, world.last)
            frames = [frame for segment in segments[: tail.segment] for frame in segment]
            frames += segments[tail.segment][: tail.end if "published only" in self.rules else None]
            values = tuple(frame.value for frame in frames if frame.whole)
            if len(values) > len(world.seen):
                yield "a reader reads", world._replace(seen=values)

    # ------------------------------------------------------------------------- a process, by where it is

    def out(self, world: World, number: int, process: Process) -> Iterator[tuple[str, World]]:
        if world.owner >= 0 and "lock" in self.rules:
            return
        world, file = open_tail(world)
        tail = world.tails[file]
        others = any(p.file == file and p.at not in ("out", "dead") for p in world.processes)
        process = process._replace(at="idle", file=file)
        if not tail:
            yield "opens and finds no tail", put(self.start_again(world, file), number, process)
        elif not others and "read the disk" in self.rules:
            yield "opens alone", put(publish(self.recover(world), file), number, process)
        elif not tail.failed:
            yield "joins", put(world, number, process)
        else:
            yield "opens after a failure", put(self.start_again(world, file), number, process)

    def dead(self, world: World, number: int, process: Process) -> Iterator[tuple[str, World]]:
        yield "is restarted", put(world, number, Process("out", process.left))

    def idle(self, world: World, number: int, process: Process) -> Iterator[tuple[str, World]]:
        if process.left and (world.owner < 0 or "lock" not in self.rules):
            yield "locks", put(world, number, process._replace(at="locked"))._replace(owner=number)
        tail = world.tails[world.path] if world.path >= 0 else None
        before = (tail.segment if tail else 0) if "keep the end" in self.rules else len(world.old)
        if world.trims and before > world.removed:
            yield "trims", world._replace(trims=world.trims - 1, removed=before)

    def locked(self, world: World, number: int, process: Process) -> Iterator[tuple[str, World]]:
        tail = world.tails[process.file]
        if tail and not self.is_at_end(world, tail) and "by path" in self.rules:
            world, file = open_tail(world)
            tail, process = world.tails[file], process._replace(file=file)
        if tail and tail.failed:
            yield "leaves", leave(world, number, "out")
            return
        if not tail:
            world = self.start_again(world, process.file)
        elif not self.is_at_end(world, tail):
            world = publish(self.recover(world), process.file)
        tail = world.tails[process.file] or Tail(0, 0)
        process = process._replace(at="ready", segment=tail.segment, end=tail.end)
        yield "catches up", put(world, number, process)

    def is_at_end(self, world: World, tail: Tail) -> bool:
        """Return whether zeros follow the published end."""
        if tail.segment < world.removed:
            return False
        rest = (*world.old, world.last)[tail.segment][tail.end :]
        if rest and rest[0].value:
            return "look after the end" not in self.rules
        return tail.segment == len(world.old) or "end of file" not in self.rules

    def ready(self, world: World, number: int, process: Process) -> Iterator[tuple[str, World]]:
        if process.segment < len(world.old):
            raise BrokenError("a process appends to an old segment")
        before, rest = world.last[: process.end], world.last[process.end + 1 :]
        if not all(frame.disk for frame in before):
            raise BrokenError("a frame says that everything before it was synced, and it was not")
        frame = Frame(world.next, whole=True, disk=False, lost=False)
        world = world._replace(next=world.next + 1)
        process = process._replace(at="wrote", value=frame.value)
        written = put(world, number, process)._replace(last=(*before, frame, *rest))
        yield "writes", written if "acknowledge last" in self.rules else acknowledge(written, process)
        if world.kills:
            torn = frame._replace(whole=False)
            yield (
                "is killed while it writes",
                leave(world, number, "dead")._replace(last=(*before, torn, torn, *rest[1:]), kills=world.kills - 1),
            )
        if world.rotations and process.end:
            process = process._replace(at="rotated", value=0)
            sealed = world._replace(
                old=(*world.old, world.last[: process.end]), last=(), rotations=world.rotations - 1, next=world.next - 1
            )
            yield "starts a new segment", put(sealed, number, process)

    def rotated(self, world: World, number: int, process: Process) -> Iterator[tuple[str, World]]:
        process = process._replace(at="ready", segment=len(world.old), end=0)
        yield "publishes it", put(publish(world, process.file), number, process)

    def wrote(self, world: World, number: int, process: Process) -> Iterator[tuple[str, World]]:
        synced = tuple(frame._replace(disk=not frame.lost) for frame in world.last)
        yield "syncs", put(world, number, process._replace(at="synced"))._replace(last=synced)
        if world.fails:
            lost = tuple(frame if frame.disk else frame._replace(lost=True) for frame in world.last)
            failed = world._replace(last=lost, fails=0)
            if "stop all" in self.rules:
                tail = Tail(process.segment, process.end, failed=True)
                failed = publish(failed, process.file, tail)
                if "by path" in self.rules:
                    failed, file = open_tail(failed)
                    failed = publish(failed, file, tail)
            yield "fails to sync", leave(failed, number, "dead")

    def synced(self, world: World, number: int, process: Process) -> Iterator[tuple[str, World]]:
        if len(world.last) > process.end + 1:
            raise BrokenError("parts of another write follow the end of the log")
        world = publish(acknowledge(world, process), process.file, Tail(process.segment, process.end + 1))
        process = process._replace(at="idle", left=process.left - 1, segment=0, end=0, value=0)
        yield "publishes", put(world, number, process)._replace(owner=-1)

    # ----------------------------------------------------------------------------------------- the disk

    def recover(self, world: World) -> World:
        """Keep what is intact in the last segment, and make it durable."""
        kept = intact(world.last)
        rest = () if "truncate" in self.rules else world.last[len(kept) :]
        if "write again" in self.rules:
            kept = tuple(frame._replace(disk=True, lost=False) for frame in kept)
        return world._replace(last=kept + rest)

    def start_again(self, world: World, file: int) -> World:
        """Publish the end anew, in a new segment."""
        world = self.recover(world)
        return publish(world._replace(old=(*world.old, world.last), last=()), file)

    def power_cut(self, world: World) -> Iterator[tuple[str, World]]:
        """Keep any part of what was not synced."""
        unsynced = [place for place, frame in enumerate(world.last) if not frame.disk]
        for kept in product((False, True), repeat=len(unsynced)):
            last = world.last
            for place, is_kept in reversed([*zip(unsynced, kept, strict=True)]):
                if not is_kept or last[place].lost:
                    last = without_start(last, place)
            last = tuple(frame._replace(disk=True, lost=False) for frame in last)
            for tail in world.pages:
                yield (
                    f"power cut, which leaves {tail}",
                    world._replace(
                        last=last,
                        tails=(tail,),
                        path=0,
                        pages=frozenset({tail}),
                        owner=-1,
                        processes=tuple(Process("out", p.left) for p in world.processes),
                        cuts=world.cuts - 1,
                    ),
                )


def put(world: World, number: int, process: Process) -> World:
    """Change a process."""
    return world._replace(processes=(*world.processes[:number], process, *world.processes[number + 1 :]))


def leave(world: World, number: int, at: str) -> World:
    """Close everything that a process has open."""
    world = put(world, number, Process(at, world.processes[number].left))
    return world._replace(owner=-1) if world.owner == number else world


def open_tail(world: World) -> tuple[World, int]:
    """Open the tail file by its path, or create it."""
    if world.path < 0:
        world = world._replace(tails=(*world.tails, None), path=len(world.tails))
    return world, world.path


def publish(world: World, file: int, tail: Tail | None = None) -> World:
    """Write to a tail file; by default the end of the last segment."""
    tail = tail or Tail(len(world.old), len(intact(world.last)))
    pages = world.pages | {tail} if file == world.path else world.pages
    return world._replace(tails=(*world.tails[:file], tail, *world.tails[file + 1 :]), pages=pages)


def acknowledge(world: World, process: Process) -> World:
    """Tell the caller that the value is durable."""
    return world._replace(acknowledged=world.acknowledged | {process.value})


def simplify(world: World) -> World:
    """Forget deleted files that no process has open. Sort the processes, since it does not matter which is which."""
    used = sorted({p.file for p in world.processes if p.file >= 0} | ({world.path} if world.path >= 0 else set()))
    place = {file: i for i, file in enumerate(used)} | {-1: -1}
    order = sorted(range(len(world.processes)), key=world.processes.__getitem__)
    return world._replace(
        tails=tuple(world.tails[file] for file in used),
        path=place[world.path],
        processes=tuple(world.processes[i]._replace(file=place[world.processes[i].file]) for i in order),
        owner=order.index(world.owner) if world.owner >= 0 else -1,
    )


def check(world: World) -> None:
    """Raise ``BrokenError`` if a promise is broken."""
    frames = [*(frame for segment in world.old for frame in segment), *intact(world.last)]
    values = [frame.value for frame in frames]
    if world.acknowledged - set(values):
        raise BrokenError("an acknowledged value is lost")
    if any(frame.lost and frame.value in world.acknowledged for frame in frames):
        raise BrokenError("an acknowledged value is in memory only")
    if all(process.at == "out" for process in world.processes) and tuple(values[: len(world.seen)]) != world.seen:
        raise BrokenError("a reader has seen a value that is not in the log")
