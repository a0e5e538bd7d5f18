"""
Real file systems on a disk that records every write and every flush.

``recorder.c`` serves an image as a file. A loop device on that file is the disk, with ext4, XFS or btrfs on it.
Everything that happens between two flushes can be in any order on a real disk, so the recording says what any power cut
could have left.
"""

from __future__ import annotations

import ctypes
import mmap
import os
import shutil
import struct
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random
from typing import NamedTuple

if os.name == "posix":
    import fcntl

_HEADER = struct.Struct("<IIQQ")
_WRITE, _FLUSH, _NOTE, _ZEROS = range(1, 5)
_FORGET_DEVICE = 0x50009405  # BTRFS_IOC_FORGET_DEV
BLOCK = 4096
"""What a disk writes as a whole. (ext4 itself needs that for its superblock.)"""

_libc = ctypes.CDLL(None, use_errno=True) if sys.platform == "linux" else None


class FileSystemType(NamedTuple):
    """A kind of file system: how it is made, with what size in MiB, and how it is mounted."""

    name: str
    mkfs: tuple[str, ...]
    size: int
    options: str = ""


_EXT4 = ("mkfs.ext4", "-q", "-F", "-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0,nodiscard")
TYPES = {
    "ext4": FileSystemType("ext4", _EXT4, 64),
    "ext4 without ordered data": FileSystemType("ext4", _EXT4, 64, "data=writeback"),
    "ext4 with fast commits": FileSystemType("ext4", (*_EXT4, "-O", "fast_commit"), 64),
    "xfs": FileSystemType("xfs", ("mkfs.xfs", "-q", "-f", "-K"), 300),
    "btrfs": FileSystemType("btrfs", ("mkfs.btrfs", "-q", "-f", "-K"), 128),
}
CANNOT_DELETE = ("ext4 with fast commits",)
"""After a file was deleted there, some power cuts leave a disk that the kernel cannot mount."""


def why_not() -> str:
    """Return why this machine cannot record a disk, or an empty string if it can."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "it takes Linux and root"
    if missing := [path for path in ("/dev/fuse", "/dev/loop-control") if not os.path.exists(path)]:
        return f"there is no {missing[0]}"
    commands = ["gcc", "pkg-config", "losetup", *{type.mkfs[0] for type in TYPES.values()}]
    if missing := [command for command in commands if not shutil.which(command)]:
        return f"{', '.join(missing)} not installed"
    if subprocess.run(["pkg-config", "--exists", "fuse3"], check=False).returncode:
        return "libfuse3-dev is not installed"
    return ""


def run(*command: str | Path) -> str:
    """Run a command, and return what it prints."""
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


def build_recorder(directory: Path) -> Path:
    """Compile ``recorder.c``, and return the program."""
    program = directory / "recorder"
    flags = run("pkg-config", "--cflags", "--libs", "fuse3").split()
    run("gcc", "-O2", "-o", program, Path(__file__).with_name("recorder.c"), *flags)
    return program


def make_image(type: FileSystemType, path: Path) -> None:
    """Create the image of an empty file system."""
    with path.open("wb") as image:
        image.truncate(type.size << 20)
    run(*type.mkfs, path)


@contextmanager
def mounted(type: FileSystemType, device: str, place: Path) -> Iterator[Path]:
    """Mount a device at ``place`` for a block."""
    place.mkdir(exist_ok=True)
    arguments = device.encode(), bytes(place), type.name.encode(), 0, type.options.encode()
    if _libc.mount(*arguments):
        raise OSError(ctypes.get_errno(), f"{device} does not mount: {os.strerror(ctypes.get_errno())}")
    try:
        yield place
    finally:
        for _ in range(200):
            if not _libc.umount2(bytes(place), 0):
                break
            time.sleep(0.01)  # something in the kernel still uses it
        else:
            raise OSError(ctypes.get_errno(), f"{place} cannot be unmounted")
        if type.name == "btrfs":  # or it remembers the device, and refuses an older state of it
            with open("/dev/btrfs-control", "wb") as control, suppress(OSError):
                fcntl.ioctl(
                    control, _FORGET_DEVICE, bytearray(struct.pack("<q", 0) + device.encode().ljust(4088, b"\0"))
                )


@contextmanager
def loop_device(path: Path) -> Iterator[str]:
    """Attach a file to a loop device for a block."""
    device = run("losetup", "--find", "--show", path)
    try:
        yield device
    finally:
        run("losetup", "--detach", device)


@contextmanager
def recorded(program: Path, type: FileSystemType, image: Path, recording: Path) -> Iterator[tuple[Path, int]]:
    """Mount an image for a block, and record what happens to it. Yield the place, and a descriptor for notes."""
    fuse = image.with_suffix(".fuse")
    fuse.mkdir()
    with subprocess.Popen([program, fuse, image, recording]) as server:
        try:
            while not (fuse / "disk").exists():
                assert server.poll() is None, "the recorder has ended"
                time.sleep(0.01)
            notes = os.open(fuse / "notes", os.O_WRONLY)
            try:
                with loop_device(fuse / "disk") as device, mounted(type, device, image.with_suffix(".mount")) as place:
                    yield place, notes
            finally:
                os.close(notes)
        finally:
            # The kernel defers the detaching while another test's ``losetup`` has the device open. A plain ``umount``
            # would fail then, and the recorder would never end.
            subprocess.run(["umount", "--lazy", fuse], check=False)
    fuse.rmdir()


class Write(NamedTuple):
    """Bytes that were written to a disk."""

    offset: int
    data: bytes


class Recording:
    """What was recorded; iterate over it to get each ``Write``, each note as a string, and ``None`` for each flush."""

    def __init__(self, path: Path) -> None:
        self._data = path.read_bytes()

    def __iter__(self) -> Iterator[Write | str | None]:
        at = 0
        while at < len(self._data):
            type, _, offset, length = _HEADER.unpack_from(self._data, at)
            at += _HEADER.size
            data = b""
            if type in (_WRITE, _NOTE):
                data = self._data[at : at + length]
                at += length
            if type == _FLUSH:
                yield None
            else:
                yield data.decode() if type == _NOTE else Write(offset, data or bytes(length))


def survivors(writes: list[Write], how: str, rng: Random) -> Iterator[Write]:
    """
    Return what a power cut leaves of the writes since the last flush.

    Args:
        writes: All of them.
        how: ``nothing``, ``everything``, ``prefix`` (the first ones, the last of them torn), ``writes`` (any of them),
            or ``blocks`` (any blocks of them).
        rng: Chooses.
    """
    if how == "nothing":
        return
    pieces = [
        Write(write.offset + start, write.data[start : start + BLOCK])
        for write in writes
        for start in range(0, len(write.data), BLOCK)
    ]
    if how == "prefix":
        pieces = pieces[: rng.randint(0, len(pieces))]
    elif how != "everything":
        share = rng.choice((0.1, 0.5, 0.9))
        pieces = [piece for piece in (writes if how == "writes" else pieces) if rng.random() < share]
    yield from pieces


class Image:
    """The image of a disk, in memory."""

    def __init__(self, path: Path, copy_of: Path) -> None:
        run("cp", "--sparse=always", copy_of, path)
        self.path = path
        self._file = os.open(path, os.O_RDWR)
        self._size = os.fstat(self._file).st_size
        self._data = mmap.mmap(self._file, self._size)

    def write(self, write: Write) -> None:
        """Change some bytes."""
        self._data[write.offset : write.offset + len(write.data)] = write.data

    def become(self, other: Image) -> None:
        """Take the content of another image. Only what is used in one of them is copied."""
        for image in (self, other):
            for start, end in list(image._extents()):
                self._data[start:end] = other._data[start:end]

    def _extents(self) -> Iterator[tuple[int, int]]:
        end = 0
        with suppress(OSError):  # there is no more data
            while end < self._size:
                start = os.lseek(self._file, end, os.SEEK_DATA)
                end = os.lseek(self._file, start, os.SEEK_HOLE)
                yield start, end

    def close(self) -> None:
        """Remove the image."""
        self._data.close()
        os.close(self._file)
        self.path.unlink()
