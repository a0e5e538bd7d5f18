# SPDX-License-Identifier: Apache-2.0
"""The next step that errors about damage suggest."""

from __future__ import annotations

from pathlib import Path

from ..._disk.shell import shell_quote


def salvage_advice(path: Path) -> str:
    """Return the last sentence of an error about a damaged segment, or about a log directory."""
    log = path.parent if path.suffix == ".wal" and not path.is_dir() else path
    return f"To recover the intact data, run: wal salvage {shell_quote(log)} {shell_quote(f'{log}.salvaged')}"


def without_advice(reason: str) -> str:
    """Return what an error says about the damage itself. Advice comes last, and starts with "To"."""
    return reason.partition(". To ")[0]
