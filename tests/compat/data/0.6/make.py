"""
Write erased logs, snapshots that were saved from memory after damage, and claims that say how long an opener has
tried. `format7/` in `logs.tar.xz` is the output of 0.6.

    python make.py DIRECTORY
"""

import os
import sys
import time
from contextlib import suppress
from pathlib import Path
from runpy import run_path
from types import SimpleNamespace
from typing import Any

import wal

format5 = SimpleNamespace(**run_path(Path(__file__).absolute().parents[1] / "0.4/make.py"))
REGISTRY, Delete, fill, url, stream = format5.REGISTRY, format5.Delete, format5.fill, format5.url, format5.stream
CODEC, Bank, Moved, in_child = format5.CODEC, format5.Bank, format5.Moved, format5.in_child
PLACES, REPLAYED, machine, place = format5.PLACES, format5.REPLAYED, format5.machine, format5.place


# Erased logs. The reset is recorded only at the start of a new segment, or in an object that has no predecessor.


def storage(name: str, kind: str) -> tuple[Any, Any]:
    return wal.open_storage(place(name, kind), registry=REGISTRY, **{"packed": True} if kind == "packed" else {})


def make_erased(kind: str) -> None:
    """It is erased twice, skips indexes, and is never closed."""
    opened, _ = storage("erased", kind)
    fill(opened, 1, 30)
    opened.reset(31, erase=True)
    fill(opened, 31, 40)
    opened.reset(101, erase=True)
    os._exit(0)


def make_erased_after_snapshot(kind: str) -> None:
    with storage("erased-after-snapshot", kind)[0] as opened:
        fill(opened, 1, 20)
        stream(opened, 20, 9)
        opened.reset(21, erase=True)
        fill(opened, 21, 30)


def make_unfinished_erasing() -> None:
    """A replicator has kept the old segment, which ends without a truncation. The replica has both segments."""
    opened, _ = storage("unfinished", "local")
    with opened, wal.Replicator("local-unfinished", url("unfinished-replica"), interval_s=3600) as copier:
        fill(opened, 1, 20)
        copier.sync()
        fill(opened, 21, 30)
        with suppress(wal.WALLockedError):
            opened.reset(51, erase=True)
        copier.sync()
    assert len([*Path("local-unfinished").glob("*.wal")]) == 2


# Snapshots from memory. An event before each is damaged, and the later ones do not depend on its segment.


def pad(found: Bank, event: Moved | Delete) -> None:
    number = event.cents if isinstance(event, Moved) else event.index
    REPLAYED.add(number)
    found.balances[str(number).ljust(150_000, ".")] = number


def rescued(events: str, kind: str) -> wal.StateMachine:
    options = {"registry": None, "codec": CODEC} if events == "values" else {}
    return machine(place(f"rescued-{events}", kind), pad, Bank(), **options)


def event(events: str, number: int, text: str = "key") -> Moved | Delete:
    return Moved(text, number) if events == "values" else Delete(wal.NEXT, text)


def make_rescued(events: str, kind: str) -> None:
    with rescued(events, kind) as opened:
        for number in range(1, 6):
            opened.update(event(events, number, "needle" if number == 3 else "key"))
    opened = rescued(events, kind)  # an owner in a store remembers what it has written itself
    files = (each for each in Path(f"{kind}-rescued-{events}").rglob("*") if each.is_file())
    [file] = (each for each in files if b"needle" in each.read_bytes())
    with file.open("r+b") as damaged:
        damaged.seek(file.read_bytes().index(b"needle"))
        damaged.write(b"N")
    for number in range(6, 13):
        opened.update(event(events, number))
    os._exit(0)


# A repeated claim, of an opener that was killed before it took over.


class Outrun:
    """A store, or one of its series, in which the owner takes each number first. Its user dies at its second claim."""

    def __init__(self, inner: Any, owner: wal.Log, name: str = "") -> None:
        self.inner, self.owner, self.series_name = inner, owner, name

    def __getattr__(self, name: str) -> Any:
        return getattr(self.inner, name)

    def series(self, name: str) -> "Outrun":
        return Outrun(self.inner.series(name), self.owner, name)

    def create(self, number: int, data: bytes, after: bytes = b"") -> bool:
        if self.series_name == "log":
            time.sleep(0.5)
            self.owner.append(b"%d" % (self.owner.last_index + 1))
        is_created = self.inner.create(number, data, after)
        if self.series_name == "claims" and number == 3:
            Path("claimed.last").write_text(str(self.owner.last_index))
            os._exit(0)
        return is_created


def make_claim() -> None:
    wal.open(Outrun(wal.stores.DirectoryStore("claimed"), wal.open(url("claimed"))))
    raise AssertionError("the opener has taken over")


SAMPLES = [
    *(("erased", kind) for kind in (*PLACES, "packed")),
    *(("erased_after_snapshot", kind) for kind in PLACES),
    *(("rescued", events, kind) for events in ("records", "values") for kind in PLACES),
    ("unfinished_erasing",),
    ("claim",),
]


if __name__ == "__main__":
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    for name, *kind in SAMPLES:
        in_child(lambda: globals()[f"make_{name}"](*kind))  # noqa: B023
