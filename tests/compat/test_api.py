"""The documented names, parameters, flags and exit codes of the last release remain."""

import asyncio
import sys

import pytest

import wal
from compat.released import api, breaks, signature_breaks
from wal.__main__ import main

API = api("api.json")
ANNOUNCED = set()
"""The breaks since that release, each of which has its upgrade step in the changelog."""


def test_every_name_parameter_and_flag_remains():
    assert {problem for name, parameters in API.items() for problem in breaks(name, parameters)} == ANNOUNCED


def test_star_import_provides_every_name():
    assert {name.removeprefix("wal.") for name in API if name.count(".") == 1} <= set(wal.__all__)


@pytest.mark.parametrize("name", ["wal.WALL", "wal.WAL.safe", "$ wal dumb", "$ wal dump --form"])
def test_a_missing_name_is_detected(name):
    assert list(breaks(name, None)) == [f"{name} is gone"]


@pytest.mark.parametrize(
    "changed", [lambda a: 0, lambda a, **options: 0, lambda *, a, b=0: 0, lambda a, b: 0, lambda a, c, b=0: 0]
)
def test_a_changed_signature_is_detected(changed):
    assert list(signature_breaks("f", {"a": "required 0", "b": "optional"}, changed))


async def fill(call, path, options):
    """Open a log with the named call, and save enough to rotate a segment."""
    if call.endswith(("open", "read_wal")):
        wal.WAL.create(path, fs=options["fs"]).close()
    function = wal
    for name in call.split("."):
        function = getattr(function, name)

    async def result(value):
        return await value if call.startswith("aio.") else value

    opened = await result(function(path, **options))
    log = opened[0] if isinstance(opened, tuple) else opened
    try:
        for index in 1, 2, 3:
            await result(log.save(None, [wal.Entry(index, bytes(4500))]))
        with pytest.raises(wal.EntryTooLargeError):
            await result(log.save(None, [wal.Entry(4, bytes(6000))]))
    finally:
        await result(log.close())


@pytest.mark.parametrize(
    "call",
    ["WAL.create", "WAL.open", "read_wal", "open_storage", "aio.AsyncWAL.create", "aio.AsyncWAL.open", "aio.read_wal"],
)
def test_keyword_options_take_effect(call):
    commits = []

    class Commits(wal.Observer):
        def committed(self, commit):
            commits.append(commit)

    disk = wal.testing.SimulatedDisk()
    path = disk.top / "log"
    options = {"segment_bytes": 4096, "max_record_bytes": 5000, "sync": False, "save_marks": False}
    asyncio.run(fill(call, path, options | {"observer": Commits(), "fs": disk}))
    assert len(commits) >= 3
    assert len(wal.inspect(path, fs=disk).segments) >= 3
    assert not path.exists()


def test_subclass_relations_remain():
    assert issubclass(wal.FileStorage, wal.WAL) and issubclass(wal.RemoteStorage, wal.WAL)
    assert issubclass(wal.TornWriteError, wal.CorruptionError)
    assert all(issubclass(getattr(wal, name[4:]), wal.WALError) for name in API if name.endswith("Error"))


def test_exit_codes_remain(path, monkeypatch):
    assert main(["verify", str(path)]) == 3
    with wal.WAL.create(path) as log:
        for index in 1, 2, 3:
            log.save(None, [wal.Entry(index, b"value %d" % index)])
    assert main(["verify", str(path)]) == 0
    assert main(["verify", "--no-such-flag", str(path)]) == 2
    [segment] = path.glob("*.wal")
    segment.write_bytes(segment.read_bytes().replace(b"value 1", b"VALUE 1"))
    assert main(["verify", str(path)]) == 1
    monkeypatch.setitem(sys.modules, "typer", None)
    assert main(["verify", str(path)]) == 5
