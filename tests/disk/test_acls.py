"""The group bits of a file with an ACL are that ACL's mask. A new file must not grant them to its group."""

import os
import stat
import struct

import pytest

import wal

pytestmark = pytest.mark.skipif(not hasattr(os, "setxattr"), reason="only Linux has these ACLs")

ACCESS, DEFAULT = "system.posix_acl_access", "system.posix_acl_default"
OWNER, USER, OWN_GROUP, GROUP, MASK, OTHERS = 1, 2, 4, 8, 16, 32
BACKUP = 54321


def set_acl(path, name, entry, *, group, mask):
    entries = sorted([(OWNER, 6, -1), entry, (OWN_GROUP, group, -1), (MASK, mask, -1), (OTHERS, 0, -1)])
    try:
        os.setxattr(path, name, struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *each) for each in entries))
    except OSError:
        pytest.skip("this file system has no ACLs")


def add_files(path):
    """Return the new segments and the new snapshot."""
    before = set(path.iterdir())
    with wal.open_storage(path, segment_bytes=4096)[0] as storage:
        for _ in range(2):
            [index] = storage.save(None, [wal.Entry(wal.NEXT, bytes(5000))])
        storage.save_snap(wal.SnapshotData(index, b"state"))
    new = {*path.glob("*.wal"), *path.glob("*.snap")} - before
    assert {file.suffix for file in new} == {".wal", ".snap"}
    return new


def modes(files):
    return {stat.S_IMODE(file.stat().st_mode) for file in files}


@pytest.mark.parametrize("tag", [USER, GROUP])
@pytest.mark.parametrize(("group", "mask", "mode"), [(0, 4, 0o600), (4, 6, 0o640), (6, 4, 0o640)])
def test_the_group_gets_only_what_its_own_entry_grants(tmp_path, tag, group, mask, mode):
    for file in add_files(tmp_path):
        set_acl(file, ACCESS, (tag, 6, BACKUP), group=group, mask=mask)
    new = add_files(tmp_path)
    assert modes(new) == {mode}
    assert not any(ACCESS in os.listxattr(file) for file in new)


def test_the_group_keeps_what_it_was_granted_by_name(tmp_path):
    for file in add_files(tmp_path):
        set_acl(file, ACCESS, (GROUP, 4, file.stat().st_gid), group=0, mask=4)
    assert modes(add_files(tmp_path)) == {0o640}


def test_a_file_that_inherits_an_acl_keeps_the_mask_for_its_readers(tmp_path):
    for file in add_files(tmp_path):
        set_acl(file, ACCESS, (USER, 4, BACKUP), group=0, mask=4)
    set_acl(tmp_path, DEFAULT, (USER, 4, BACKUP), group=0, mask=4)
    assert {os.getxattr(new, ACCESS) for new in add_files(tmp_path)} == {os.getxattr(tmp_path, DEFAULT)}
