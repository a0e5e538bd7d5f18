"""The ``wal`` command, run in this process."""

from __future__ import annotations

import io
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path

from wal.__main__ import main
from wal._disk.files import OperatingSystem


def run(*arguments: str | Path) -> tuple[int, str]:
    """Run a command. Return the exit code, and everything it writes."""
    with io.StringIO() as output, redirect_stdout(output), redirect_stderr(output):
        return main([str(argument) for argument in arguments]), output.getvalue()


def process_label(pid):
    """Return how the name of a process starts in the output."""
    return f"{pid} (" if OperatingSystem.has_proc else "another process"
