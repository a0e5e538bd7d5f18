"""A freezer such as PyInstaller finds modules by their import statements, as ``modulefinder`` does."""

from modulefinder import ModuleFinder
from pathlib import Path

import pytest

import wal

pytestmark = pytest.mark.slow  # it compiles the whole package

PACKAGE = Path(wal.__file__).parent


@pytest.fixture(scope="module")
def finder():
    """It has followed a program that imports the library. Other packages are not on its path, so they are "bad"."""
    finder = ModuleFinder([str(PACKAGE.parent)])
    finder.import_hook("wal")
    return finder


def test_the_drivers_of_the_stores_are_found(finder):
    assert {"grpc", "obstore", "psycopg"} <= finder.badmodules.keys()


def test_every_public_name_is_found(finder):
    values = [getattr(wal, name) for name in wal.__all__]
    modules = {value.__module__ for value in values if callable(value)}
    assert {*modules, "wal.aio", "wal.etcd", "wal.prometheus", "wal.stores", "wal.testing"} <= finder.modules.keys()
