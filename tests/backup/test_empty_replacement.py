"""On a new host, a program may create an empty log in place of the lost one. Its replicator advises a restore."""

import pytest

import wal
from support.commands import run
from support.replicas import values


def test_following_the_advice_brings_back_the_values_and_continues_the_replica(memory):
    old, new, url = memory / "old", memory / "new", (memory / "replica").as_uri()
    with wal.open(old) as log, wal.Replicator(old, url):
        log.append(b"first")
    with wal.open(new), pytest.raises(wal.WALExistsError, match=r"move the directory away.*wal restore --take-over"):
        wal.Replicator(new, url)
    new.rename(memory / "away")
    assert run("restore", url, new, "--take-over")[0] == 0
    with wal.open(new) as log, wal.Replicator(new, url):
        log.append(b"second")
    wal.restore(url, memory / "drill")
    assert values(memory / "drill") == {1: b"first", 2: b"second"}
