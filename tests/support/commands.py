"""The ``wal`` command, run in this process."""

from __future__ import annotations

import io
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path

from wal.__main__ import main
from wal._disk.files import OperatingSystem


class Terminal(io.StringIO):
    def isatty(self):
        return True


def run(*arguments: str | Path, terminal=False) -> tuple[int, str]:
    """Run a command. Return the exit code, and everything it writes: to a ``terminal``, only standard output."""
    errors = io.StringIO()
    output = Terminal() if terminal else errors
    with redirect_stdout(output), redirect_stderr(errors):
        return main([str(argument) for argument in arguments]), output.getvalue()


def process_label(pid):
    """Return how the name of a process starts in the output."""
    return f"{pid} (" if OperatingSystem.has_proc else "another process"
