"""A pickle names the private module of each class. Those that b042370 wrote load, wherever the classes are today."""

import json
import pickle
import pkgutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path  # noqa: F401  # for the expressions

import pytest

import wal
from compat.released import DATA, working_in

PICKLES = json.loads((DATA / "b042370/pickles.json").read_bytes())


def load(text):
    return pickle.loads(bytes.fromhex(text))


def handle(name):
    return load(PICKLES["handles"][name])


def cases(kind):
    posix = pytest.mark.posix("PosixPath")
    return [pytest.param(name, marks=[posix] if "Path(" in name else []) for name in PICKLES[kind]]


def describe(error):
    return str(error), error.args, vars(error)


def test_every_class_and_function_loads():
    assert [name for name, text in PICKLES["names"].items() if load(text) is not pkgutil.resolve_name(name)] == []


def test_classes_and_functions_load_before_wal_is_imported():
    script = "import pickle, sys; print(*(pickle.loads(bytes.fromhex(line)).__name__ for line in sys.stdin))"
    output = subprocess.check_output(
        [sys.executable, "-c", script], input="\n".join(PICKLES["names"].values()), text=True
    )
    assert output.split() == [name.rpartition(".")[2] for name in PICKLES["names"]]


@pytest.mark.parametrize("expression", cases("values"))
def test_value_loads(expression):
    loaded, expected = load(PICKLES["values"][expression]), eval(expression)
    assert (type(loaded), loaded) == (type(expected), expected)


@pytest.mark.parametrize("expression", cases("errors"))
def test_error_loads(expression):
    loaded, expected = load(PICKLES["errors"][expression]), eval(expression)
    assert (type(loaded), describe(loaded)) == (type(expected), describe(expected))


@pytest.mark.posix("PosixPath")
@pytest.mark.parametrize("name", PICKLES["private errors"])
def test_error_of_a_private_class_loads(name):
    text, public = PICKLES["private errors"][name]
    loaded, expected = load(text), eval(public)
    assert isinstance(loaded, type(expected)) and vars(loaded).keys() == vars(expected).keys()
    assert str(expected) in str(loaded)


def test_observer_and_register_record_load():
    assert type(handle("observer")) is wal.Observer
    assert handle("register_record")(wal.etcd.Entry) is wal.etcd.Entry


@pytest.mark.parametrize(
    ("name", "driver"),
    [("MemoryStore", "wal"), ("EtcdStore", "grpc"), ("PostgresStore", "psycopg"), ("ObjectStore", "obstore")],
)
def test_store_loads(name, driver):
    pytest.importorskip(driver)
    with closing(handle(name)) as store:
        assert type(store) is getattr(wal.stores, name) and "name" in store.name


@pytest.mark.linux("the pickles name Linux's file system, and a path in /proc")
def test_readers_and_reports_are_usable():
    with working_in("b042370/logs.tar.xz", "format5"):
        assert handle("report").segments[0].entries == 2
        assert handle("snapshotter").read(30).metadata == b"wal.StateMachine version 2"
        with handle("reader") as log:
            assert log[8] == b"not copied"
        with handle("json reader") as log:
            assert log[45] == {"number": 45, "text": "h\u00e4user"}
        with handle("remote reader") as log, wal.open(handle("DirectoryStore"), "r") as same:
            assert log.last_index == 27 and log[27] == same[27]
