"""etcd's log package, in a process that does what it is asked (``gowal.go``)."""

from __future__ import annotations

import base64
import json
import os
import shutil
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

from wal.etcd import Entry, HardState, Snapshot

LOCKED = "fileutil: file already locked"
TORN = "unexpected EOF"


class GoError(Exception):
    """An error of etcd's package."""


class Contents(NamedTuple):
    """What a log holds."""

    metadata: bytes
    state: HardState
    entries: list[Entry]


def build(directory: Path) -> Path:
    """
    Compile ``gowal.go``.

    Raises:
        GoError: Go or etcd's package is missing.
    """
    if not shutil.which("go"):
        raise GoError("Go is not installed (on Debian: golang-go and golang-etcd-server-dev)")
    program, source = directory / "gowal", Path(__file__).with_name("gowal.go")
    environment = {"GOPATH": "/usr/share/gocode", **os.environ, "GO111MODULE": "off"}
    command = ["go", "build", "-o", str(program), str(source)]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise GoError(f"etcd's log package does not compile (on Debian: golang-etcd-server-dev): {done.stderr}")
    return program


class GoWAL:
    """A running ``gowal``. It has at most one log open."""

    def __init__(self, program: Path) -> None:
        self._process = subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def _ask(self, do: str, path: Path | None = None, **arguments: Any) -> dict[str, Any]:
        assert self._process.stdin
        assert self._process.stdout
        command = {"Do": do, "Path": str(path), **arguments}
        self._process.stdin.write(json.dumps(command).encode() + b"\n")
        self._process.stdin.flush()
        answer: dict[str, Any] = json.loads(self._process.stdout.readline())
        if answer["Error"]:
            raise GoError(answer["Error"])
        return answer

    def create(self, path: Path, metadata: bytes, *, segment_bytes: int) -> None:
        """Create a log, and keep it open."""
        self._ask("create", path, Metadata=_encode(metadata), SegmentBytes=segment_bytes)

    def open(self, path: Path, snapshot: Snapshot = Snapshot(), *, segment_bytes: int = 0) -> Contents:  # noqa: B008
        """Open a log at a snapshot, and keep it open."""
        answer = self._ask("open", path, Snapshot=_encode(snapshot.marshal()), SegmentBytes=segment_bytes)
        return _contents(answer)

    def save(self, state: HardState | None, entries: Iterable[Entry]) -> None:
        """Save entries and a state."""
        data = _encode(state.marshal()) if state else None
        self._ask("save", State=data, Entries=[_encode(entry.marshal()) for entry in entries])

    def save_snap(self, snapshot: Snapshot) -> None:
        """Save the marker of a snapshot."""
        self._ask("save_snap", Snapshot=_encode(snapshot.marshal()))

    def close(self) -> None:
        """Close the log."""
        self._ask("close")

    def read(self, path: Path, snapshot: Snapshot = Snapshot()) -> Contents:  # noqa: B008
        """Read a log."""
        return _contents(self._ask("read", path, Snapshot=_encode(snapshot.marshal())))

    def valid_snapshots(self, path: Path) -> list[Snapshot]:
        """Return the snapshots at which a log can be opened."""
        snapshots = self._ask("valid_snapshots", path)["Snapshots"] or []
        return [Snapshot.unmarshal(base64.b64decode(data)) for data in snapshots]

    def repair(self, path: Path) -> bool:
        """Truncate a torn write. Return whether the log is intact now."""
        return bool(self._ask("repair", path)["Repaired"])

    def measure_saves(
        self,
        path: Path,
        *,
        saves: int,
        sizes: Iterable[int] = (),
        puts: int = 0,
        state: bool = False,
        sync: bool = True,
    ) -> list[float]:
        """
        Create a log and save to it. Return how many seconds each save took.

        A save has either entries of these sizes, or this many structs as JSON.
        """
        answer = self._ask(
            "measure_saves", path, Saves=saves, Sizes=[*sizes], Puts=puts, WithState=state, Unsynced=not sync
        )
        return list(answer["Seconds"])

    def measure_reading(self, path: Path, *, puts: int = 0) -> float:
        """Return how many seconds it takes to open a log, read all of it, and decode this many structs."""
        return float(self._ask("measure_reading", path, Puts=puts)["Total"])

    def kill(self) -> None:
        """End the process at once."""
        self._process.kill()
        self._process.communicate()


def _encode(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _contents(answer: dict[str, Any]) -> Contents:
    entries = [Entry.unmarshal(base64.b64decode(data)) for data in answer["Entries"] or []]
    state = HardState.unmarshal(base64.b64decode(answer["State"]))
    return Contents(base64.b64decode(answer["Metadata"] or ""), state, entries)
