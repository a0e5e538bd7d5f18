"""File modes, group sharing, and directories that an administrator has provisioned."""

import os
import stat
import subprocess

import pytest

import wal
from support.commands import run
from support.processes import in_child
from wal._disk.system import is_root

pytestmark = pytest.mark.posix("file modes and groups")
needs_root = pytest.mark.skipif(os.name == "posix" and not is_root(), reason="changing users and mounting need root")

GROUP, ALICE, BOB = 54321, 54322, 54323


# Each of these adds to the log in a directory, and returns how many times that has been done.


def use_log(path):
    with wal.Log(path, None, segment_bytes=4096) as log, wal.consumer(path, "reader") as consumer:
        log.append(bytes(5000))
        consumer.commit(consumer.poll()[-1][0])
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


def use_wal(path):
    with wal.read_wal(path, create=True, segment_bytes=4096)[0] as log:
        log.save(None, [wal.Entry(wal.NEXT, bytes(5000))])
        return log.last_index


def use_machine(path, event=b"event", **options):
    with wal.StateMachine(path, count, 0, **options) as machine:
        machine.update(event)
        machine.snapshot()
        return machine.state


def use_machine_of_records(path):
    return use_machine(path, wal.Entry(wal.NEXT), registry=wal.RecordRegistry())


def count(total, _event):
    return total + 1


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


@pytest.mark.parametrize("use", [use_storage, use_machine, use_machine_of_records])
@pytest.mark.parametrize("earlier", [True, False], ids=["from the previous one", "the first from the segments"])
def test_a_new_snapshot_inherits_its_mode_and_group(path, use, earlier):
    if earlier:
        use(path)
    elif use is use_machine:
        wal.StateMachine(path, count, 0).close()
    else:
        wal.WAL.create(path).close()
    old, group = set(path.iterdir()), GROUP if is_root() else os.getegid()
    for file in old:
        os.chown(file, -1, group)
        file.chmod(file.stat().st_mode | stat.S_IRGRP)
    use(path)
    (new,) = set(path.glob("*.snap")) - old
    assert (modes([new]), new.stat().st_gid) == ({"-rw-r-----"}, group)


def test_the_first_snapshot_of_a_split_storage_inherits_the_mode_of_the_segments(path):
    wal.WAL.create(path / "wal").close()
    (path / "snap").mkdir()
    for segment in path.glob("wal/*.wal"):
        segment.chmod(0o640)
    use_storage(path)
    assert modes(path.glob("snap/*.snap")) == {"-rw-r-----"}


@pytest.mark.parametrize(("directory", "expected"), [(0o755, "-rw-------"), (0o2770, "-rw-rw----")])
def test_a_snapshot_after_a_private_one_is_shared_only_by_its_directory(path, directory, expected):
    use_storage(path)
    for segment in path.glob("*.wal"):
        segment.chmod(0o644)
    path.chmod(directory)
    use_storage(path)
    assert modes([max(path.glob("*.snap"))]) == {expected}


@needs_root
@pytest.mark.slow
def test_all_that_root_creates_in_a_directory_of_another_user_belongs_to_that_user(memory):
    os.chown(memory, ALICE, GROUP)
    for use in use_log, use_wal, use_storage, use_queue, use_machine, use_machine_of_records:
        top = memory / use.__name__
        log, replica = top / "logs" / "log", (top / "replica").as_uri()
        use(log)
        with max(log.glob("*.wal")).open("ab") as segment:
            segment.write(b"damage")
        wal.repair(log, force=True)  # keeps a .broken file, and removes the high-water mark
        use(log)
        wal.Replicator(log, replica).close()
        for command, source in ("restore", replica), ("copy", log), ("salvage", log):
            (empty := top / f"{command}-in-place").mkdir()
            os.chown(empty, ALICE, GROUP)
            for target in empty, top / command / "new":
                assert run(command, source, target)[0] == 0
                use(target)
    use_store(memory / "store")
    assert run("copy", (memory / "store").as_uri(), memory / "download")[0] == 0
    assert run("copy", memory / "use_machine" / "logs" / "log", (memory / "upload").as_uri())[0] == 0
    with wal.Queue(memory / "worked") as queue, wal.open(memory / "expiring", keep=wal.Keep(seconds=60)) as expiring:
        queue.put(b"job")
        with queue.take():
            expiring.append(b"value")

    owners = {path: (path.stat().st_uid, path.stat().st_gid) for path in memory.rglob("*")}
    assert {"live", "tail", "attempts", "reader", ".snap", ".broken"} <= {path.suffix or path.name for path in owners}
    assert [path for path, owner in owners.items() if owner != (ALICE, GROUP)] == []


@pytest.mark.one_quick_case
@needs_root
@every_kind
def test_members_of_a_group_take_turns(public, use):
    os.chown(public, -1, GROUP)
    public.chmod(0o2775)
    assert [as_user(user, use, public / "log") for user in (ALICE, BOB, ALICE)] == ["1", "2", "3"]


@pytest.mark.one_quick_case
@needs_root
@every_kind
def test_the_parent_of_a_log_need_not_be_readable(public, use):
    (path := public / "log").mkdir()
    os.chown(path, ALICE, ALICE)
    assert [as_user(ALICE, use, path) for _ in range(2)] == ["1", "2"]


@pytest.mark.one_quick_case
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
