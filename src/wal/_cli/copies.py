# SPDX-License-Identifier: Apache-2.0
"""Point out that a new log leaves the backup of its original alone, and how it can take over."""

from pathlib import Path

from .._backup.originals import how_to_take_over
from .._segments.directory.replicas import IS_COPY
from .output import say


def explain_copy(path: Path) -> None:
    """Say how to take over, if the log is marked as a copy."""
    if (path / IS_COPY).exists():
        say(f"This log is a copy, so it will not take over the backup of its original. {how_to_take_over(path)}")
