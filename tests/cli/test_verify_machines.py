"""``wal verify --registry`` does not decode a machine's state, and says so."""

import json

import pytest

import wal
from wal.__main__ import main
from wal._cli.exits import Exit

REGISTRY = wal.RecordRegistry()


def event():
    return wal.Entry(wal.NEXT, b"an event")


def machine_with_snapshot(location):
    with wal.StateMachine(location, lambda count, _: count + 1, 0, registry=REGISTRY) as machine:
        machine.update(event())
        machine.snapshot()
        machine.update(event())


def machine_without_snapshot(location):
    with wal.StateMachine(location, lambda count, _: count + 1, 0, registry=REGISTRY) as machine:
        machine.update(event())


def storage_with_snapshot(location):
    with wal.open_storage(location, registry=REGISTRY)[0] as storage:
        storage.save(None, [event(), event()])
        storage.save_snap(wal.SnapshotData(1, b"state", b"version 1"))


@pytest.fixture(params=["directory", "store", "replica"])
def locate(request, memory):
    """A function that has a program write a log, and returns its location."""

    def locate(program):
        path, url = str(memory / "log"), (memory / "store").as_uri()
        program(url if request.param == "store" else path)
        if request.param == "replica":
            wal.Replicator(path, url).close()
        return path if request.param == "directory" else url

    return locate


@pytest.fixture
def verify(capsys):
    """A function that requires success and no complaint, and returns the lines of standard output."""

    def verify(*arguments):
        assert main(["verify", *arguments, "--registry", f"{__name__}:REGISTRY"]) == Exit.OK
        output, errors = capsys.readouterr()
        assert errors == ""
        return output.splitlines()

    return verify


@pytest.mark.parametrize("options", [[], ["--strict"]])
def test_the_state_in_a_machines_snapshot_is_said_to_be_unchecked(locate, verify, options):
    location = locate(machine_with_snapshot)
    assert verify(location, *options)[1:] == [
        f"{location}: opens with this registry, and recovers 1 entry",
        f"{location}: the machine's state was not checked, because a registry does not describe it",
    ]


@pytest.mark.parametrize("program", [machine_without_snapshot, storage_with_snapshot])
def test_other_logs_get_no_such_line(locate, verify, program):
    location = locate(program)
    assert verify(location)[1:] == [f"{location}: opens with this registry, and recovers 1 entry"]


def test_the_json_of_a_machine_has_no_further_key(locate, verify):
    [line] = verify(locate(machine_with_snapshot), "--json")
    assert [*json.loads(line).items()][-2:] == [("recovered_entries", 1), ("warnings", [])]
