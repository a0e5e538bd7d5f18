"""A reader of a directory needs only the right to read."""

import errno
import os
import struct
from functools import partial

import pytest

from support.logs import tree
from support.processes import in_child
from support.shop_kinds import both_kinds, count_orders, open_owner, open_reader
from support.shops import order, place
from support.volumes import run
from wal._disk.system import is_root

pytestmark = [
    pytest.mark.slow,
    pytest.mark.linux("bind mounts and access control lists"),
    pytest.mark.skipif(os.name == "posix" and not is_root(), reason="changing users and mounting need root"),
    both_kinds,
]

VIEWER = 54324


def read_once(path, kind):
    with open_reader(path, kind) as reader:
        return reader.peek(count_orders)


def sell_and_snapshot(owner):
    """Add seven orders. Without ``keep_events``, the earlier snapshots go, and so do the earlier records."""
    for _ in range(3):
        owner.transact(place, 1, 1)
        owner.snapshot()
    owner.update(order())


@pytest.fixture
def mounted(memory):
    """A directory for a log, and a read-only mount of it."""
    writable, read_only = memory / "writable", memory / "read-only"
    writable.mkdir()
    read_only.mkdir()
    try:
        run("mount", "--bind", "-o", "ro", writable, read_only)
    except OSError as error:
        pytest.skip(f"mounting is not permitted: {error}")
    try:
        with pytest.raises(OSError, match="Read-only file system"):
            (read_only / "file").touch()
        yield writable, read_only
    finally:
        run("umount", "--lazy", read_only)  # a failing test may have files open there


def test_a_reader_on_a_read_only_mount_follows_the_owner_and_its_successor(mounted, kind):
    writable, read_only = mounted
    with open_owner(writable, kind, keep_events=False) as owner, open_reader(read_only, kind) as reader:
        owner.update(order())
        assert reader.peek(count_orders) == 1
        sell_and_snapshot(owner)
        assert reader.peek(count_orders) == read_once(read_only, kind) == 8
        owner.close()
        with open_owner(writable, kind) as successor:
            successor.update(order())
            assert reader.peek(count_orders) == 9


@pytest.mark.parametrize("is_killed", [False, True], ids=["closed", "killed"])
def test_a_reader_on_a_read_only_mount_needs_no_owner(mounted, kind, is_killed):
    writable, read_only = mounted

    def own():
        with open_owner(writable, kind, keep_events=False) as owner:
            sell_and_snapshot(owner)
            if is_killed:
                os._exit(0)

    assert in_child(own) == ("" if is_killed else "None")
    assert read_once(read_only, kind) == 7


def as_viewer(function, *arguments):
    """Make a call as a user who has no group, and return what ``in_child`` does."""

    def call():
        os.setgroups([])
        os.setgid(VIEWER)
        os.setuid(VIEWER)
        return function(*arguments)

    return in_child(call)


def let_viewer_read(directory):
    """Do what ``chmod 2770 directory; setfacl -m u:viewer:rx,d:u:viewer:rx directory`` does."""
    owner, user, group, mask, others = 1, 2, 4, 16, 32
    entries = (owner, 7, -1), (user, 5, VIEWER), (group, 7, -1), (mask, 7, -1), (others, 0, -1)
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)
    directory.chmod(0o2770)
    try:
        for name in "access", "default":
            os.setxattr(directory, f"system.posix_acl_{name}", acl)
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        pytest.skip("this file system has no access control lists")


@pytest.fixture
def public(memory, kind):
    """A directory that the viewer can enter."""
    with open_owner(memory / "warm-up", kind) as owner:
        sell_and_snapshot(owner)
    read_once(memory / "warm-up", kind)  # the viewer may be unable to import from the checkout
    memory.chmod(0o711)
    return memory


def test_a_user_who_may_only_read_follows_the_owner_through_new_files(public, kind):
    let_viewer_read(public)
    path = public / "shop"
    with open_owner(path, kind, keep_events=False) as owner, open_reader(path, kind) as reader:
        peek = partial(reader.peek, count_orders)
        owner.update(order())
        assert as_viewer(peek) == "1"
        sell_and_snapshot(owner)
        assert as_viewer(peek) == as_viewer(read_once, path, kind) == "8"
    assert as_viewer(read_once, path, kind) == "8"
    assert as_viewer(open_owner, path, kind) == "PermissionError"
    assert as_viewer(lambda: [name for name in [".", *tree(path)] if os.access(path / name, os.W_OK)]) == "[]"


def test_a_file_that_the_user_may_not_read_is_an_error_and_never_an_older_state(public, kind):
    let_viewer_read(public)
    path = public / "shop"
    with open_owner(path, kind) as owner:
        sell_and_snapshot(owner)
        answers = {}
        for file in path, *path.iterdir():
            mode = file.stat().st_mode
            file.chmod(0o700)
            answers[file] = as_viewer(read_once, path, kind)
            file.chmod(mode)
    assert set(answers.values()) == {"7", "PermissionError"}
    for needed in path, max(path.glob("*.wal")), max(path.glob("*.snap")):
        assert answers[needed] == "PermissionError"
