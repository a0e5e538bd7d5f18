"""Run a test once per kind of storage: files in etcd's format, packed files, and a store."""

from itertools import count

import pytest

import wal
from support.failing_store import FailingStore
from support.logs import tree
from support.unsynced import UNSYNCED


class Location:
    """Calling it opens the same storage each time."""

    def __init__(self, kind, path):
        self.is_remote = kind == "remote"
        self.path = FailingStore() if self.is_remote else path
        self.options = {} if self.is_remote else {"fs": UNSYNCED, "segment_bytes": 4096, "packed": kind == "packed"}

    def __call__(self, **options):
        return wal.open_storage(self.path, b"node", **self.options | options)

    def recover(self, **options):
        storage, recovered = self(**options)
        storage.close()
        return recovered

    def snapshots(self):
        return sorted(self.path.series("snapshots").numbers() if self.is_remote else self.path.glob("*.snap"))

    def damage_newest_snapshot(self):
        newest = self.snapshots()[-1]
        if self.is_remote:
            self.path.series("snapshots").delete([newest])
            self.path.series("snapshots").create(newest, b"damaged")
        else:
            newest.write_bytes(b"damaged")

    def stored(self):
        """Return every stored byte."""
        if self.is_remote:
            return [list(self.path.series(name).objects(1)) for name in ("log", "snapshots")]
        return tree(self.path)


@pytest.fixture(params=["file", "packed", "remote"])
def new_storage(request, memory):
    numbers = count()
    return lambda: Location(request.param, memory / str(next(numbers)))


@pytest.fixture
def location(new_storage):
    return new_storage()


@pytest.fixture(params=[False, True], ids=["defaults", "replace"])
def replace(request):
    return request.param
