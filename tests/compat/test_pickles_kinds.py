"""A pickle names the private module of each class. Those from 0.4 on load, wherever the classes are today."""

import json
import pickle
import pkgutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path  # noqa: F401  # for the expressions

import pytest

import wal
from compat.released import DATA, RELEASES, working_in

PICKLES = {
    release: json.loads((DATA / release / "pickles.json").read_bytes()) for release in RELEASES[RELEASES.index("0.4") :]
}

each_release = pytest.mark.parametrize("release", PICKLES)


def load(text):
    return pickle.loads(bytes.fromhex(text))


def handle(release, name):
    return load(PICKLES[release]["handles"][name])


def cases(kind):
    """Parameters for the pickles of one kind. One that repeats an earlier release's byte for byte is slow."""
    seen = []
    for release in PICKLES:
        for name, text in PICKLES[release][kind].items():
            marks = [pytest.mark.posix("PosixPath")] if "Path(" in name else []
            if (name, text) in seen:
                marks.append(pytest.mark.slow(everywhere=True))
            seen.append((name, text))
            yield pytest.param(release, name, marks=marks)


def describe(error):
    return str(error), error.args, vars(error)


@each_release
def test_every_class_and_function_loads(release):
    names = PICKLES[release]["names"]
    assert [name for name, text in names.items() if load(text) is not pkgutil.resolve_name(name)] == []


@pytest.mark.slow(everywhere=True)
@each_release
def test_classes_and_functions_load_before_wal_is_imported(release):
    names = PICKLES[release]["names"]
    script = "import pickle, sys; print(*(pickle.loads(bytes.fromhex(line)).__name__ for line in sys.stdin))"
    output = subprocess.check_output([sys.executable, "-c", script], input="\n".join(names.values()), text=True)
    assert output.split() == [name.rpartition(".")[2] for name in names]


@pytest.mark.parametrize(("release", "expression"), list(cases("values")))
def test_value_loads(release, expression):
    loaded, expected = load(PICKLES[release]["values"][expression]), eval(expression)
    assert (type(loaded), loaded) == (type(expected), expected)


@pytest.mark.parametrize(("release", "expression"), list(cases("errors")))
def test_error_loads(release, expression):
    loaded, expected = load(PICKLES[release]["errors"][expression]), eval(expression)
    assert (type(loaded), describe(loaded)) == (type(expected), describe(expected))


@pytest.mark.posix("PosixPath")
@pytest.mark.parametrize(("release", "name"), list(cases("private errors")))
def test_error_of_a_private_class_loads(release, name):
    text, public = PICKLES[release]["private errors"][name]
    loaded, expected = load(text), eval(public)
    assert isinstance(loaded, type(expected)) and vars(loaded).keys() == vars(expected).keys()
    assert str(expected) in str(loaded)


@each_release
def test_observer_and_register_record_load(release):
    assert type(handle(release, "observer")) is wal.Observer
    assert handle(release, "register_record")(wal.etcd.Entry) is wal.etcd.Entry


@pytest.mark.parametrize(
    ("name", "driver"),
    [("MemoryStore", "wal"), ("EtcdStore", "grpc"), ("PostgresStore", "psycopg"), ("ObjectStore", "obstore")],
)
@each_release
def test_store_loads(release, name, driver):
    pytest.importorskip(driver)
    with closing(handle(release, name)) as store:
        assert type(store) is getattr(wal.stores, name) and "name" in store.name


@pytest.mark.linux("the pickles name Linux's file system, and a path in /proc")
@each_release
@pytest.mark.slow(everywhere=True)
def test_readers_and_reports_are_usable(release):
    with working_in(f"{release}/logs.tar.xz", "format5"):
        assert handle(release, "report").segments[0].entries == 2
        assert handle(release, "snapshotter").read(30).metadata == b"wal.StateMachine version 2"
        with handle(release, "reader") as log:
            assert log[8] == b"not copied"
        with handle(release, "json reader") as log:
            assert log[45] == {"number": 45, "text": "h\u00e4user"}
        with handle(release, "remote reader") as log, wal.open(handle(release, "DirectoryStore"), "r") as same:
            assert log.last_index == 27 and log[27] == same[27]
