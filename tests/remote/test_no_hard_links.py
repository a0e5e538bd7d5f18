"""A ``file://`` store on a file system without hard links."""

import errno
import os
import subprocess
import sys
from unittest.mock import Mock

import pytest

import wal
from support.logs import HANG

PROGRAM = """
import errno, os

errno.ENOTSUP = 4545  # as on macOS, it is not EOPNOTSUPP

import wal

def link(*arguments, **options):
    raise OSError(number, "Operation not supported")

os.link = link
for number in errno.ENOTSUP, errno.EOPNOTSUPP, errno.EPERM:
    store = wal.stores.DirectoryStore(str(number))
    store.timeout_s = 0
    try:
        wal.open(store)
    except wal.WALError as error:
        print(type(error).__name__)
"""


@pytest.mark.slow
@pytest.mark.posix("hard links")
def test_it_is_refused_and_not_taken_for_an_outage(memory):
    done = subprocess.run([sys.executable, "-c", PROGRAM], cwd=memory, capture_output=True, text=True, timeout=HANG)
    assert done.stdout.split() == ["StoreRefusedError"] * 3, done.stderr


@pytest.mark.posix("hard links")
@pytest.mark.parametrize("name", ["EPERM", "EOPNOTSUPP", "ENOSYS"])
def test_the_refusal_names_the_cause(memory, monkeypatch, name):
    wal.open(memory / "log").close()
    monkeypatch.setattr(os, "link", Mock(side_effect=OSError(getattr(errno, name), "refused")))
    for begin in wal.open, wal.open_storage, lambda url: wal.Replicator(memory / "log", url).close():
        with pytest.raises(wal.StoreRefusedError, match="needs hard links"):
            begin((memory / "stick").as_uri())
