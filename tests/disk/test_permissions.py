"""File modes, group sharing, and directories that an administrator has provisioned."""

import os
import stat
import subprocess

import pytest

import wal
from support.logs import in_child
from wal._disk.system import is_root

pytestmark = pytest.mark.posix("file modes and groups")
needs_root = pytest.mark.skipif(os.name == "posix" and not is_root(), reason="changing users and mounting need root")

GROUP, ALICE, BOB = 54321, 54322, 54323


# Each of these adds to the log in a directory, and returns how many times that has been done.


def use_log(path):
    with wal.Log(path, None, segment_bytes=4096) as log, wal.consumer(path, "reader") as consumer:
        log.append(bytes(5000))
        consumer.poll()
        consumer.commit()
        return consumer.position


def use_storage(path):
    with wal.open_storage(path, segment_bytes=4096)[0] as storage:
        index = storage.last_index + 1
        storage.save(wal.CommitState(index), [wal.Entry(index, bytes(5000))])
        storage.save_snap(wal.SnapshotData(index, b"state"))
        return index


def use_queue(path):
    with wal.Queue(path) as queue:
        queue.put(b"job")
        return len(queue)


def use_store(path):
    with wal.open(path.as_uri()) as log:
        return log.append(b"value")


every_kind = pytest.mark.parametrize("use", [use_log, use_storage, use_queue, use_store])


def modes(paths):
    return {stat.filemode(path.stat().st_mode) for path in paths}


def as_user(user, use, path):
    def run():
        os.setgroups([GROUP])
        os.setgid(user)
        os.setuid(user)
        os.umask(0o022)
        return use(path)

    return in_child(run)


@pytest.fixture
def public(memory, use):
    """A directory that other users can enter, but not list."""
    for _ in range(2):
        use(memory / "warm-up")  # they may be unable to import from the checkout
    memory.chmod(0o711)
    return memory


@pytest.mark.parametrize(
    ("parent", "expected"),
    [(0o775, {"drwx------", "-rw-------"}), (0o2775, {"drwxrws---", "-rw-rw----"})],
    ids=["private", "shared"],
)
def test_files_are_private_unless_the_directory_is_setgid_and_group_writable(memory, parent, expected):
    memory.chmod(parent)
    for use in use_log, use_storage, use_queue, use_store:
        use(memory / "new" / use.__name__)
    with wal.Replicator(memory / "new" / "use_log", url := (memory / "replica").as_uri()) as replicator:
        replicator.sync()
    wal.restore(url, memory / "restored")
    assert modes(memory.rglob("*")) == expected


@pytest.mark.parametrize("use", [use_log, use_storage])
def test_new_segments_inherit_the_mode_of_old_ones(path, use):
    use(path)
    old = set(path.glob("*.wal"))
    for segment in old:
        segment.chmod(0o640)
    use(path)
    use(path)
    assert modes(set(path.glob("*.wal")) - old) == {"-rw-r-----"}


@needs_root
@every_kind
def test_members_of_a_group_take_turns(public, use):
    os.chown(public, -1, GROUP)
    public.chmod(0o2775)
    assert [as_user(user, use, public / "log") for user in (ALICE, BOB, ALICE)] == ["1", "2", "3"]


@needs_root
@every_kind
def test_the_parent_of_a_log_need_not_be_readable(public, use):
    (path := public / "log").mkdir()
    os.chown(path, ALICE, ALICE)
    assert [as_user(ALICE, use, path) for _ in range(2)] == ["1", "2"]


@needs_root
@every_kind
@pytest.mark.linux("mount")
def test_a_mount_point_can_hold_a_new_log(public, use):
    (path := public / "volume").mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", f"size=8m,uid={ALICE}", "tmpfs", path]).returncode:
        pytest.skip("mounting is not permitted")
    try:
        (path / "lost+found").mkdir(0o700)
        assert [as_user(ALICE, use, path) for _ in range(2)] == ["1", "2"]
    finally:
        subprocess.run(["umount", path], check=True)
