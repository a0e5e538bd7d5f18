# SPDX-License-Identifier: Apache-2.0
"""The program: how a command ends, and what it writes to a terminal."""

from __future__ import annotations

import errno
import json
import os
import shlex
import shutil
import sys
import textwrap
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from enum import IntEnum
from functools import partial, wraps
from io import TextIOWrapper
from pathlib import Path
from typing import Annotated, Any, ParamSpec, TypeVar

import typer
from rich.console import Console
from rich.progress import Progress

import wal

from .._deprecation import run_legacy_command
from .._errors import SALVAGE
from .._remote.urls import is_url, open_store

_P = ParamSpec("_P")
_Path = TypeVar("_Path", str, Path)


class Exit(IntEnum):
    """The exit codes. Scripts rely on them, so a code never changes its meaning."""

    OK = 0
    FOUND = 1
    USAGE = 2
    SYSTEM = 3
    EXTRA_MISSING = 5
    BUG = 70
    INTERRUPTED = 130
    BROKEN_PIPE = 141


def directory(path: str) -> Path:
    """Return an argument that must be a directory."""
    if is_url(path):
        raise typer.BadParameter(
            f"{path} is a URL, and this must be a directory. For logs in stores, use wal ls, dump, follow, verify, and"
            " copy. To copy a log to a store as it grows, use wal replicate."
        )
    return Path(path)


def url(text: str) -> str:
    """Return an argument that must be the URL of a log."""
    try:
        open_store(text).close()
    except ValueError as error:
        raise typer.BadParameter(str(error)) from None
    return text


def place(text: str) -> str:
    """Return an argument that may be a directory or the URL of a log."""
    return url(text) if is_url(text) else text


def argument(metavar: str, help: str, parser: Callable[[str], Any] | None = None) -> Any:
    """Describe an argument of a command."""
    return typer.Argument(metavar=metavar, help=help, show_default=False, parser=parser)


LogPath = Annotated[Path, argument("PATH", "The directory of the log.", directory)]
LogPaths = Annotated[list[Path], argument("PATH...", "The directories of the logs.", directory)]
NewPath = Annotated[Path, argument("NEW", "A new directory.", directory)]
LogPlace = Annotated[str, argument("PATH", "The directory or URL of the log.", place)]
NewPlace = Annotated[str, argument("NEW", "A new directory, or a URL where there is no log.", place)]
LogPlaces = Annotated[list[str], argument("PATH...", "The directories or URLs of the logs.", place)]
AsJson = Annotated[bool, typer.Option("--json", help="Write JSON, one object per line.")]

app = typer.Typer(
    name="wal",
    add_completion=False,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _version(wanted: bool) -> None:
    if wanted:
        say(f"wal {wal.__version__}")
        raise typer.Exit


@app.callback()
def _wal(
    version: Annotated[bool, typer.Option("--version", callback=_version, is_eager=True, help="Show the version.")] = (
        False
    ),
) -> None:
    """
    Look after write-ahead logs.

    \b
    Is something wrong? Start here:
      wal ls             all logs in use: full or slow disks, hanging processes,
                         consumers that are behind, jobs that have failed, and
                         what to do about it
      wal verify PATH    reads a whole log, and finds damaged bytes

    Only repair changes a log, and jobs if you say so. No other command takes a lock or disturbs a running program.

    \b
    Exit codes:
      0    done, and nothing is wrong
      1    something is wrong with a log; the output says what to do
      2    the command line is wrong
      3    there is no log, it is locked, or the system reported an error
      5    an extra of wal is not installed
      70   a bug in this program
      130  interrupted with Ctrl-C
      141  the reader of the output has gone, as in: wal dump log | head
    """


def command(function: Callable[_P, Exit]) -> Callable[_P, None]:
    """Add a command. It ends with the exit code that it returns, or with the one for what it raises."""

    @app.command()
    @wraps(function)
    def run(*args: _P.args, **kwargs: _P.kwargs) -> None:
        def call() -> Exit:
            code = function(*args, **kwargs)
            sys.stdout.flush()
            return code

        try:
            code = attempt(call)
        except BrokenPipeError:
            _discard_output()
            code = Exit.BROKEN_PIPE
        raise typer.Exit(code)

    return run


def attempt(call: Callable[[], Exit]) -> Exit:
    """Return the exit code of a call, or report what it raises and return the code for that."""
    try:
        return call()
    except BrokenPipeError:
        raise
    except wal.CorruptionError as error:
        return complain(error, next_step(error))
    except (wal.WALError, OSError) as error:
        complain(_describe(error), next_step(error))
        _discard_output()
        return Exit.SYSTEM
    except Exception:
        complain("This is a bug in wal. Please report it:")
        for line in traceback.format_exc().splitlines():
            sys.stderr.write(visible(line) + "\n")
        return Exit.BUG


def for_each(paths: Sequence[_Path], function: Callable[[_Path], Exit]) -> Exit:
    """Do the same with several logs. Return 1 if one of them is damaged, or else the greatest exit code."""
    codes = [attempt(partial(function, path)) for path in paths]
    return Exit.FOUND if Exit.FOUND in codes else max(codes)


def _describe(error: Exception) -> str:
    match error:
        case wal.WALError():
            return str(error)
        case OSError(strerror=str(reason), filename=name):
            return f"{name}: {reason}" if name else reason
    return str(error)


def next_step(error: Exception) -> str:
    """Return what to do about an error."""
    match error:
        case wal.TornWriteError():
            return (
                "Usually nothing: it was never acknowledged. The next program that opens the log truncates it, and"
                " keeps a copy in a file that ends in .broken. But damage to the last append before a crash looks the"
                " same."
            )
        case wal.CorruptionError() if error.path.suffix != ".wal" and not error.path.exists():
            return "This is in a store. Restore it from a backup."
        case wal.CorruptionError():
            log = error.path.parent if error.path.suffix == ".wal" else error.path
            return (
                "Restore a copy of the log, if you have one (wal restore). Or save what is intact: wal salvage"
                f" {shlex.quote(str(log))} NEW"
            )
        case wal.WALLockedError():
            return "wal ls shows who has the log open."
        case wal.WALNotFoundError() | FileNotFoundError():
            return "wal ls finds logs: those that are in use, or those below a directory."
        case NotADirectoryError():
            return "Name the directory of the log, not a file in it."
        case PermissionError():
            return "Run this as the user who owns the log, or as root."
        case OSError(errno=errno.ENOSPC):
            return "The disk is full. Delete other files, but no segments of a log."
    return ""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a command, and return the exit code."""
    sys.stdout = sys.stdout or open(os.devnull, "w")  # noqa: SIM115  # the caller may have closed them
    sys.stderr = sys.stderr or open(os.devnull, "w")  # noqa: SIM115
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, TextIOWrapper):
            stream.reconfigure(errors="backslashreplace")  # not every terminal has every character
    arguments = sys.argv[1:] if arguments is None else arguments
    try:
        return app(arguments or ["--help"], prog_name="wal", standalone_mode=False) or Exit.OK
    except ModuleNotFoundError as error:
        complain(error)  # which says what to install
        return Exit.EXTRA_MISSING
    except Exception as error:
        if not hasattr(error, "format_message"):
            raise
        if (code := run_legacy_command(arguments)) is not None:
            return code
        complain(f"{error.format_message()} See wal --help.")
        return Exit.USAGE


def _discard_output() -> None:
    """Python writes what is left when it exits, and would complain if that fails again."""
    try:
        sys.stdout.flush()
    except OSError:
        nowhere = os.open(os.devnull, os.O_WRONLY)
        os.dup2(nowhere, sys.stdout.fileno())
        os.close(nowhere)


# -------------------------------------------------------------------------------------------------------- output


def say(line: str = "") -> None:
    """Write a line to standard output."""
    sys.stdout.write(visible(line) + "\n")


def explain(text: str) -> None:
    """Write a long line to standard output, in several lines if that is a terminal."""
    width = shutil.get_terminal_size().columns if sys.stdout.isatty() else sys.maxsize
    for line in wrap("", text, width):
        say(line)


def say_json(value: object) -> None:
    """Write an object to standard output."""
    say(json.dumps(value, default=str))


def complain(problem: object, next_step: str = "") -> Exit:
    """Write a problem to standard error, and what to do about it. Return the exit code for that."""
    with suppress(OSError):
        sys.stdout.flush()  # so that both are in order if they go to the same place
    width = shutil.get_terminal_size().columns if sys.stderr.isatty() else sys.maxsize
    lines = wrap("wal: ", str(problem), width) + wrap("  -> ", next_step, width)
    sys.stderr.write("".join(f"{line}\n" for line in lines))
    return Exit.FOUND


def wrap(start: str, text: str, width: int) -> list[str]:
    """Return a text in lines that a terminal can show. Each but the first is indented."""
    text = visible(text.partition(f" {SALVAGE}")[0])  # the next step names the log
    return textwrap.wrap(
        text, width, initial_indent=start, subsequent_indent="     ", break_on_hyphens=False, break_long_words=False
    )


def visible(text: str) -> str:
    """Escape what a terminal would obey, such as the control characters in a record or in the name of a file."""
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


@contextmanager
def progress_bar() -> Iterator[Callable[[int, int], None]]:
    """Show how far long work is, if standard error is a terminal."""
    with Progress(console=Console(stderr=True), transient=True, disable=not sys.stderr.isatty()) as progress:
        task = progress.add_task("reading")
        yield lambda done, total: progress.update(task, completed=done, total=total)
