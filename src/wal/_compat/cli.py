# SPDX-License-Identifier: Apache-2.0
"""The parser for deprecated commands and flags. It sees only the command lines that the current one rejects."""

import os
import sys
import warnings
from argparse import ArgumentParser, Namespace
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import wal

from .._cli.arguments import import_registry
from .._cli.exits import Exit, attempt
from .._cli.output import complain, discard_output
from .._errors import UsageError
from .._wal.records.registry import DEFAULT_REGISTRY
from . import commands

_SYNTAX = {
    "archive": ("path store --follow --interval --json --records --etcd", "wal replicate"),
    "bench": ("path --writes --seconds --bytes --json", "wal bench --appends"),
    "dump": ("path --from --to --type --json --raw --full --keep-going --records --etcd", "wal dump PATH"),
    "follow": ("path --from --json --full --records --etcd", "wal follow PATH"),
    "repair": ("path --yes --dry-run --force --etcd", "wal repair PATH"),
    "restore": ("store target --index --dry-run --json --records --etcd", "wal restore URL NEW, with a file:// URL"),
    "stat": ("path --json --records --etcd", "wal ls or wal verify --json"),
    "verify": ("path --json --raw --records --etcd", "wal verify PATH"),
}
_SHORT = {"--dry-run": ["-n"], "--follow": ["-f"], "--yes": ["-y"]}
_VALUES: dict[str, dict[str, Any]] = {
    "path": {"type": Path},
    "store": {},
    "target": {"nargs": "?"},
    "--bytes": {"type": int, "default": 512},
    "--from": {"type": int, "dest": "first"},
    "--index": {"type": int},
    "--interval": {"type": float, "default": 10.0},
    "--records": {"metavar": "MODULE[:NAME]"},
    "--seconds": {"type": float},
    "--to": {"type": int, "dest": "last"},
    "--type": {"type": str.upper, "action": "append", "choices": ["METADATA", "ENTRY", "STATE", "SNAPSHOT"]},
    "--writes": {"type": int, "default": 1000},
}


def main(arguments: Sequence[str]) -> int:
    command, *rest = arguments
    names, replacement = _SYNTAX[command]
    notice = f"This form of wal {command} is deprecated; use {replacement}."
    parser = ArgumentParser(f"wal {command}", description=notice, allow_abbrev=False)
    parser.set_defaults(records=None, etcd=False)
    for name in names.split():
        parser.add_argument(*_SHORT.get(name, []), name, **_VALUES.get(name, {"action": "store_true"}))
    try:
        options = parser.parse_intermixed_args(rest)
    except SystemExit as ending:
        return Exit.USAGE if ending.code else Exit.OK

    def run() -> Any:
        try:
            options.registry = _registry(options)
            code = getattr(commands, command)(options)
        except (UsageError, ValueError, ModuleNotFoundError) as error:
            complain(error)
            return Exit.EXTRA_MISSING if isinstance(error, ModuleNotFoundError) else Exit.USAGE
        sys.stdout.flush()
        return code

    complain(notice)
    try:
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            return attempt(run)
    except KeyboardInterrupt:
        return Exit.INTERRUPTED
    except BrokenPipeError:
        discard_output()
        return Exit.BROKEN_PIPE


def _registry(options: Namespace) -> Any:
    if options.records is None:
        return wal.etcd.registry() if options.etcd else DEFAULT_REGISTRY
    if options.etcd:
        raise ValueError("--records and --etcd are mutually exclusive")
    if os.getcwd() not in sys.path:
        sys.path.insert(0, os.getcwd())  # for good, as the record classes may import more later
    return import_registry(options.records, calls=True)
