"""A ``file://`` store on a file system without hard links."""

import subprocess
import sys

import pytest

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
