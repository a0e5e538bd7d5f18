"""A pickle names the private module of each class. Those from b042370 on load, wherever the classes are today."""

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

COMMITS = "b042370", "6847e6c", "06b1b198", "f5002da1"
PICKLES = {commit: json.loads((DATA / commit / "pickles.json").read_bytes()) for commit in COMMITS}

each_release = pytest.mark.parametrize("commit", PICKLES)


def load(text):
    return pickle.loads(bytes.fromhex(text))


def handle(commit, name):
    return load(PICKLES[commit]["handles"][name])


def cases(kind):
    posix = pytest.mark.posix("PosixPath")
    return [
        pytest.param(commit, name, marks=[posix] if "Path(" in name else [])
        for commit in PICKLES
        for name in PICKLES[commit][kind]
    ]


def describe(error):
    return str(error), error.args, vars(error)


@each_release
def test_every_class_and_function_loads(commit):
    names = PICKLES[commit]["names"]
    assert [name for name, text in names.items() if load(text) is not pkgutil.resolve_name(name)] == []


@pytest.mark.slow(everywhere=True)
@each_release
def test_classes_and_functions_load_before_wal_is_imported(commit):
    names = PICKLES[commit]["names"]
    script = "import pickle, sys; print(*(pickle.loads(bytes.fromhex(line)).__name__ for line in sys.stdin))"
    output = subprocess.check_output([sys.executable, "-c", script], input="\n".join(names.values()), text=True)
    assert output.split() == [name.rpartition(".")[2] for name in names]


@pytest.mark.parametrize(("commit", "expression"), cases("values"))
def test_value_loads(commit, expression):
    loaded, expected = load(PICKLES[commit]["values"][expression]), eval(expression)
    assert (type(loaded), loaded) == (type(expected), expected)


@pytest.mark.parametrize(("commit", "expression"), cases("errors"))
def test_error_loads(commit, expression):
    loaded, expected = load(PICKLES[commit]["errors"][expression]), eval(expression)
    assert (type(loaded), describe(loaded)) == (type(expected), describe(expected))


@pytest.mark.posix("PosixPath")
@pytest.mark.parametrize(("commit", "name"), cases("private errors"))
def test_error_of_a_private_class_loads(commit, name):
    text, public = PICKLES[commit]["private errors"][name]
    loaded, expected = load(text), eval(public)
    assert isinstance(loaded, type(expected)) and vars(loaded).keys() == vars(expected).keys()
    assert str(expected) in str(loaded)


@each_release
def test_observer_and_register_record_load(commit):
    assert type(handle(commit, "observer")) is wal.Observer
    assert handle(commit, "register_record")(wal.etcd.Entry) is wal.etcd.Entry


@pytest.mark.parametrize(
    ("name", "driver"),
    [("MemoryStore", "wal"), ("EtcdStore", "grpc"), ("PostgresStore", "psycopg"), ("ObjectStore", "obstore")],
)
@each_release
def test_store_loads(commit, name, driver):
    pytest.importorskip(driver)
    with closing(handle(commit, name)) as store:
        assert type(store) is getattr(wal.stores, name) and "name" in store.name


@pytest.mark.linux("the pickles name Linux's file system, and a path in /proc")
@each_release
@pytest.mark.slow(everywhere=True)
def test_readers_and_reports_are_usable(commit):
    with working_in(f"{commit}/logs.tar.xz", "format5"):
        assert handle(commit, "report").segments[0].entries == 2
        assert handle(commit, "snapshotter").read(30).metadata == b"wal.StateMachine version 2"
        with handle(commit, "reader") as log:
            assert log[8] == b"not copied"
        with handle(commit, "json reader") as log:
            assert log[45] == {"number": 45, "text": "h\u00e4user"}
        with handle(commit, "remote reader") as log, wal.open(handle(commit, "DirectoryStore"), "r") as same:
            assert log.last_index == 27 and log[27] == same[27]
