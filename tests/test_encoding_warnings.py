"""Some projects run their tests with ``-X warn_default_encoding -W error`` (PEP 597)."""

import subprocess
import sys

from support.logs import HANG

PROGRAM = """
import contextlib, sys, wal
from wal.__main__ import main

with wal.open_storage("storage")[0], contextlib.suppress(wal.WALLockedError):
    wal.read_wal("storage")  # the error names the process
with wal.StateMachine("machine", list.append, []) as machine:
    machine.update(b"event")
    sys.stdout = sys.stderr = None  # as if the caller had closed them
    try:
        assert main(["ls", "."]) == 0
    finally:
        sys.stderr = sys.__stderr__
"""


def test_no_file_is_opened_with_the_default_encoding(tmp_path):
    command = [sys.executable, "-X", "warn_default_encoding", "-W", "error::EncodingWarning", "-c", PROGRAM]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=HANG)
    assert (done.returncode, done.stderr) == (0, "")
