"""
Real file systems that are small: to be filled to the last byte, or to become read-only.

They live in a file and are mounted in a private place, which takes root.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Self

KIB = 1 << 10
MIB = 1 << 20


def run(*command: str | Path) -> None:
    """Run a command; its complaints are the error's message."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(f"{' '.join(map(str, command))}: {done.stdout}{done.stderr}".strip())


class Volume:
    """
    A file system of its own, mounted as long as the block lasts.

    It lives in memory, so that no test waits for the disk of the machine.

    Args:
        root: An empty directory for it.
        size: Its size in bytes.
    """

    def __init__(self, root: Path, size: int = 16 * MIB) -> None:
        self.root = root
        self.path = root / "mount"
        self.size = size

    def mount(self, *options: str) -> None:
        raise NotImplementedError

    def unmount(self) -> None:
        run("umount", self.path)

    def __enter__(self) -> Self:
        self.root.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={4 * self.size}", "tmpfs", self.root)
        try:
            self.path.mkdir()
            self.mount()
        except BaseException:
            run("umount", self.root)
            raise
        return self

    def __exit__(self, *_: object) -> None:
        run("umount", "--recursive", "--lazy", self.root)  # a failing test may have files open there

    def sync(self) -> None:
        """Let everything get to the disk."""
        run("sync", "--file-system", self.path)

    def power_on(self) -> None:
        """Mount it again, as after a power cut."""
        self.unmount()
        self.mount()

    def clear(self) -> None:
        """Remove everything, whatever was done to it."""
        try:
            self._remove_everything()
        except OSError:
            self.power_on()
            self._remove_everything()

    def _remove_everything(self) -> None:
        for path in self.path.iterdir():
            if not path.is_dir():
                path.unlink()
            elif path.name != "lost+found":
                shutil.rmtree(path)
        self.sync()

    def fill(self, *, leave: int = 0) -> None:
        """Take all the space, and give so many bytes back."""
        filler = os.open(self.path / "filler", os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            for size in (MIB, 64 * KIB, KIB, 1):
                with suppress(OSError):
                    while True:
                        os.pwrite(filler, bytes(size), os.fstat(filler).st_size)
            os.fsync(filler)
            os.ftruncate(filler, max(os.fstat(filler).st_size - leave, 0))
            os.fsync(filler)
        finally:
            os.close(filler)

    def empty(self) -> None:
        """Give the space back."""
        (self.path / "filler").unlink()
        self.sync()


class Ext4(Volume):
    """ext4 with a journal."""

    @property
    def image(self) -> Path:
        """The file that it lives in."""
        return self.root / "image"

    def mount(self, *options: str) -> None:
        if not self.image.exists():
            with self.image.open("wb") as file:
                file.truncate(self.size)
            run("mkfs.ext4", "-q", "-F", "-b", "1024", "-m", "0", self.image)
        run("mount", "-o", ",".join(["loop", "errors=remount-ro", *options]), self.image, self.path)

    def become_read_only(self) -> None:
        """Meet an error, on which it was told to become read-only, whoever is writing."""
        device = os.stat(self.path).st_dev
        name = Path(os.path.realpath(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}")).name
        Path("/sys/fs/ext4", name, "trigger_fs_error").write_text("as ordered by a test")


class Btrfs(Volume):
    """btrfs, which needs ``mkfs.btrfs``."""

    def __init__(self, root: Path, size: int = 256 * MIB) -> None:
        super().__init__(root, size)

    def mount(self, *options: str) -> None:
        image = self.root / "image"
        if not image.exists():
            with image.open("wb") as file:
                file.truncate(self.size)
            run("mkfs.btrfs", "-q", image)
        run("mount", "-o", ",".join(["loop", *options]), image, self.path)


class Memory(Volume):
    """tmpfs, with a limit."""

    def mount(self, *options: str) -> None:
        run("mount", "-t", "tmpfs", "-o", ",".join([f"size={self.size}", *options]), "tmpfs", self.path)


@cache
def why_not() -> str:
    """Return why nothing can be mounted here; empty if it can."""
    if sys.platform != "linux":
        return "volumes are mounted on Linux"
    if os.geteuid() != 0:
        return "mounting takes root"
    missing = [command for command in ("mkfs.ext4", "mount", "umount") if shutil.which(command) is None]
    if missing:
        return f"{', '.join(missing)} not installed"
    if not os.path.exists("/dev/loop-control"):
        return "no loop devices"
    try:
        with tempfile.TemporaryDirectory() as directory, Ext4(Path(directory, "volume")):
            return ""
    except OSError as error:
        return str(error)
