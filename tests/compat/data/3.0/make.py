"""
Write a log, and two logs that list its replica in ``is-a-copy``: one restored, and one from ``wal copy``.
The replica is in memory, so that its name does not depend on where the samples are.

    python make.py DIRECTORY
"""

import os
import sys

import wal
from wal.__main__ import main

VALUES = [b"first", b"second"]


def replicate(path, store):
    wal.Replicator(path, store).close()


if __name__ == "__main__":
    os.mkdir(sys.argv[1])
    os.chdir(sys.argv[1])
    with wal.open("original") as log:
        log.extend(VALUES)
    replicate("original", store := wal.stores.MemoryStore("backup"))
    wal.restore(store, "restored")
    sys.exit(main(["copy", "original", "copied"]))
