"""With ``create=False``, each kind of log opens if it is there, and is never started anew."""

import asyncio
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

import wal
import wal.aio
from support.logs import HANG, segments, tree
from wal._segments.directory import locks
from wal.stores import DirectoryStore
from wal.testing import SimulatedDisk

REGISTRY = wal.RecordRegistry()


def count(state, event):
    return state + 1


class Kind:
    """A storage, a machine of records or of values, a value log, or a queue."""

    def __init__(self, name):
        self.name = name

    def open(self, location, **options):
        if self.name == "storage":
            return wal.open_storage(location, **options)[0]
        if self.name == "log":
            return wal.open(location, **options)
        if self.name == "queue":
            return wal.Queue(location, **options)
        return wal.StateMachine(location, count, 0, registry=REGISTRY if self.name == "records" else None, **options)

    async def open_async(self, location, **options):
        if self.name == "storage":
            return (await wal.aio.open_storage(location, **options))[0]
        if self.name == "log":
            return await wal.aio.open(location, **options)
        if self.name == "queue":
            return await wal.aio.Queue(location, **options)
        registry = REGISTRY if self.name == "records" else None
        return await wal.aio.StateMachine(location, count, 0, registry=registry, **options)

    def add(self, log):
        """Save something, and return its index."""
        if self.name == "storage":
            return log.save(None, [wal.Entry(wal.NEXT, b"event")])[0]
        if self.name == "log":
            return log.append(b"event")
        if self.name == "queue":
            return log.put(b"event")[0]
        return log.update(wal.Entry(wal.NEXT, b"event") if self.name == "records" else b"event")

    def fill(self, location):
        with self.open(location) as log:
            self.add(log)


@pytest.fixture(params=["storage", "records", "values", "log", "queue"])
def kind(request):
    return Kind(request.param)


def test_a_missing_log_is_refused_and_an_empty_one_opens(kind, any_backend):
    with pytest.raises(wal.WALNotFoundError, match="create=False"):
        kind.open(any_backend(), create=False)
    assert not wal.exists(any_backend())
    if not any_backend.is_local:
        assert not list(any_backend().series("claims").numbers())
    kind.open(any_backend(), create=True).close()
    for index in 1, 2:
        with kind.open(any_backend(), create=False) as log:
            assert kind.add(log) == index


def test_asyncio_takes_the_option(kind, backend):
    async def main():
        with pytest.raises(wal.WALNotFoundError):
            await kind.open_async(backend(), create=False)
        with pytest.raises(TypeError, match="create must be True or False"):
            await kind.open_async(backend(), create="false")
        assert not wal.exists(backend())
        for create in True, False:
            await (await kind.open_async(backend(), create=create)).close()

    asyncio.run(main())


@pytest.mark.one_quick_case
@pytest.mark.parametrize("is_url", [False, True])
@pytest.mark.parametrize("name", ["", "data", "deep/data", "split"])
def test_a_refusal_names_the_path_and_leaves_nothing_behind(kind, tmp_path, name, is_url):
    for directory in "lost+found", "split/wal", "split/snap":
        (tmp_path / directory).mkdir(parents=True)
    before, path = tree(tmp_path), tmp_path.resolve() / name
    with pytest.raises(wal.WALNotFoundError) as refusal:
        kind.open(path.as_uri() if is_url else path, create=False)
    assert (refusal.value.path, tree(tmp_path)) == (path, before)


def test_a_refusal_creates_no_table_and_shows_no_password(kind, postgres):
    psycopg = pytest.importorskip("psycopg")
    database = f"vacant_{kind.name}"
    with psycopg.connect(postgres.url, autocommit=True) as admin:
        admin.execute(f"CREATE DATABASE {database}")
    conninfo = psycopg.conninfo.make_conninfo(postgres.url, dbname=database, password="hunter2")
    with pytest.raises(wal.WALNotFoundError, match="orders") as refusal:
        kind.open(wal.stores.PostgresStore(conninfo, "orders"), create=False)
    assert "hunter2" not in f"{refusal.value} {refusal.value!r}"
    with psycopg.connect(conninfo) as connection:
        assert connection.execute("SELECT to_regclass('wal_objects')").fetchone() == (None,)


def test_the_log_is_looked_for_in_the_given_file_system(kind):
    disk = SimulatedDisk()
    with pytest.raises(wal.WALNotFoundError):
        kind.open(disk.top / "log", create=False, fs=disk)
    for create in True, False:
        kind.open(disk.top / "log", create=create, fs=disk).close()


def test_text_that_means_false_is_refused_and_none_is_the_default(kind, path):
    with pytest.raises(TypeError, match="create must be True or False"):
        kind.open(path, create="false")
    assert not path.exists()
    kind.open(path, create=None).close()


@pytest.mark.parametrize("create", [True, False, None])
def test_a_reader_never_creates_a_log(backend, create):
    with pytest.raises(wal.WALNotFoundError):
        wal.open(backend(), "r", create=create)
    assert not wal.exists(backend())
    with wal.open(backend()) as log, wal.open(backend(), "r", create=create) as reader:
        log.append(b"event")
        assert list(reader) == [(1, b"event")]


def test_a_reader_refuses_text_that_means_false(path):
    with pytest.raises(TypeError, match="create must be True or False"):
        wal.open(path, "r", create="false")


@pytest.mark.parametrize(
    ("kind", "other"), [("log", "queue"), ("queue", "log"), ("storage", "queue")], indirect=["kind"]
)
def test_a_log_of_another_kind_is_refused_and_its_owner_is_not_fenced(kind, other, backend):
    with kind.open(backend()) as owner:
        with pytest.raises(wal.WALExistsError):
            Kind(other).open(backend(), create=False)
        assert kind.add(owner) == 1


@pytest.mark.parametrize("kind", ["storage", "records"], indirect=True)
def test_a_split_storage_opens(kind, tmp_path):
    kind.fill(tmp_path / "wal")
    (tmp_path / "snap").mkdir()
    with kind.open(tmp_path, create=False) as log:
        assert kind.add(log) == 2


def test_a_store_that_opens_without_its_first_object_is_not_taken_for_empty(path):
    with wal.open(DirectoryStore(path)) as log:
        log.append(b"event")
    min((path / "log").iterdir()).unlink()
    with wal.StateMachine(DirectoryStore(path), count, 0, create=False) as machine:
        assert machine.state == 1


def lose_segments(path):
    for segment in segments(path):
        segment.unlink()


def lose_objects(path):
    shutil.rmtree(path / "log")


def damage_last_object(path):
    max((path / "log").iterdir()).write_bytes(b"damaged")


def damage_head(path):
    segments(path)[0].write_bytes(b"damaged" * 100)


def outcome(kind, location, **options):
    with pytest.raises(wal.WALError) as refusal:
        kind.open(location, **options)
    return type(refusal.value), str(refusal.value)


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("damage", "is_url"),
    [(lose_segments, False), (damage_head, False), (lose_objects, True), (damage_last_object, True)],
)
def test_damage_gets_the_same_error_as_without_the_option(kind, path, damage, is_url):
    location = path.as_uri() if is_url else path
    for _ in range(2):  # the second claim in a store shows that there was a log
        kind.fill(location)
    damage(path)
    assert outcome(kind, location, create=False) == outcome(kind, location)


def test_a_log_in_the_other_format_gets_the_same_error_as_without_the_option(kind, tmp_path):
    local, stored = tmp_path / "local", tmp_path / "stored"
    kind.fill(local)
    kind.fill(stored.as_uri())
    for location in local.as_uri(), stored:
        assert outcome(kind, location, create=False) == outcome(kind, location)


def move(path):
    path.rename(path.with_name("moved"))


def unmount(path):
    move(path)
    path.mkdir()


def empty(path):
    for each in path.iterdir():
        shutil.rmtree(each) if each.is_dir() else each.unlink()


@pytest.mark.one_quick_case
@pytest.mark.posix("moving and deleting open files")
@pytest.mark.parametrize("kind", ["storage", "records", "values"], indirect=True)  # the others have no single owner
@pytest.mark.parametrize("remove", [move, unmount, empty, shutil.rmtree])
@pytest.mark.parametrize("owner_closes", [True, False])
def test_a_log_that_vanishes_during_the_wait_for_its_lock_is_not_created(kind, path, monkeypatch, remove, owner_closes):
    is_waiting, is_removed = threading.Event(), threading.Event()

    def sleep(seconds):
        is_waiting.set()
        assert is_removed.wait(HANG)
        time.sleep(seconds)

    monkeypatch.setattr(locks, "time", SimpleNamespace(sleep=sleep))
    monkeypatch.setattr(locks, "OWNER_CHECK_S", HANG if owner_closes else 0.01)
    with ThreadPoolExecutor(1) as pool, kind.open(path) as owner:
        standby = pool.submit(kind.open, path, create=False, lock_timeout_s=HANG)
        assert is_waiting.wait(HANG)
        if owner_closes:
            owner.close()
        remove(path)
        before = tree(path.parent)
        is_removed.set()
        with pytest.raises(wal.WALNotFoundError, match="create=False"):
            standby.result(HANG)
        assert tree(path.parent) == before
