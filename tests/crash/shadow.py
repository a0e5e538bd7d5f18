"""
Simulated power cuts for code that takes no ``fs=``: ``file://`` stores, replicas, restores, copies and salvages.

The program works in a real directory, and its syncs are intercepted. Just before each one, what has changed in the
directory is copied to a ``SimulatedDisk`` as unsynced changes. That disk says what a power cut could leave.

Only one thread may change the directory at a time.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import takewhile
from pathlib import Path
from random import Random
from unittest.mock import patch

from support.damage import PAGE
from wal._disk.files import OperatingSystem
from wal._disk.simulated import Crash, Files, SimulatedDisk, _Names, _Node, _Resize, _Write


@contextmanager
def shadowed(top: Path, disk: SimulatedDisk, moment: Callable[[], object]) -> Iterator[None]:
    """Fill ``top`` with the files of a disk, which then follows it. Call ``moment`` before each sync and at the end."""
    write_out(disk.files(), top)
    with ExitStack() as stack:
        shadow = _Shadow(stack)
        for name in "", *disk.files():
            shadow.add(top / name, disk._find(disk.top / name))

        def sync(fd: int) -> None:
            shadow.update(top)
            moment()
            if node := shadow.nodes.get(os.fstat(fd).st_ino):
                node.sync()

        with syncs_replaced(sync):
            yield
        shadow.update(top)
        moment()


@contextmanager
def syncs_replaced(sync: Callable[[int], object] = lambda fd: None) -> Iterator[None]:
    """Replace every sync of the library. By default, skip it."""
    with patch.multiple(OperatingSystem, fsync=staticmethod(sync), fdatasync=staticmethod(sync)):
        yield


def plain_crashes(disk: SimulatedDisk) -> Iterator[Crash]:
    """Yield the states that lack one change, or all changes from one on. A lost write leaves the old bytes."""
    return takewhile(lambda crash: crash.name.endswith("what was there before"), disk.crashes(Random(0), subsets=0))


def write_out(files: Files, top: Path) -> None:
    """Replace a directory by one with these files."""
    shutil.rmtree(top, ignore_errors=True)
    top.mkdir()
    for name, data in files.items():
        if data is None:
            (top / name).mkdir()
        else:
            (top / name).write_bytes(data)


class _Shadow:
    """The simulated counterpart of each real file and directory, by its inode number."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self.nodes: dict[int, _Node] = {}

    def add(self, path: str | Path, node: _Node) -> _Node:
        fd = os.open(path, os.O_RDONLY)  # while this is open, no other file can get its inode number
        self._stack.callback(os.close, fd)
        self.nodes[os.fstat(fd).st_ino] = node
        return node

    def update(self, path: str | Path) -> _Node:
        """Record what has changed in a file or a directory, and return its counterpart."""
        node = self.nodes.get(os.stat(path).st_ino)
        if node is None:
            node = self.add(path, _Node.directory() if os.path.isdir(path) else _Node.file())
        if node.is_directory:
            _change_names(node, {name: self.update(f"{path}/{name}") for name in os.listdir(path)})
        else:
            with open(path, "rb", buffering=0) as file:
                _change_content(node, file.readall())
        return node


def _change_names(directory: _Node, new: dict[str, _Node]) -> None:
    """A rename within the directory is one step. A move to another directory is two, so a file can get lost."""
    old = directory.content
    steps: dict[_Node, dict[str, _Node | None]] = {}
    for name in sorted(new.keys() | old.keys()):
        if new.get(name) is not old.get(name):
            steps.setdefault(new.get(name) or old[name], {})[name] = new.get(name)
    for step in steps.values():
        directory.change(_Names(step))


def _change_content(file: _Node, data: bytes) -> None:
    """Write each page from its first changed byte to its last, since losing a write may damage all of its range."""
    if data == file.content:
        return
    if len(data) != len(file.content):
        file.change(_Resize(len(data)))
    for start in range(0, len(data), PAGE):
        new, old = data[start : start + PAGE], file.content[start : start + PAGE]
        if new != old:
            difference = (int.from_bytes(new) ^ int.from_bytes(old)).to_bytes(len(new))
            first, stop = len(new) - len(difference.lstrip(b"\0")), len(difference.rstrip(b"\0"))
            file.change(_Write(start + first, new[first:stop]))
