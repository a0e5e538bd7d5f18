# SPDX-License-Identifier: Apache-2.0
"""
What both batchers do with entries: check them, and submit them in as few saves as possible.

A batch is first submitted, and only then written. An error from submitting has changed nothing, so the batch can be
split and tried again. An error from writing is final: a second attempt could save its entries twice.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from .._core.save.numbering import NEXT, is_next
from .._errors import IndexOrderError, RecordTypeError

_T = TypeVar("_T")


def check_entry(entry: Any) -> None:
    """Raise unless the index of an entry is ``NEXT``. An explicit one could replace the entries of other callers."""
    if is_next(entry, "index"):
        return
    index = getattr(entry, "index", None)
    if not isinstance(index, int):
        raise RecordTypeError(f"expected one entry whose index is wal.NEXT, not {entry!r:.80}")
    raise IndexOrderError(index, NEXT, f"a batcher needs the index wal.NEXT, not {index}")


def submit_in_parts(
    submit: Callable[[None, list[Any]], _T], entries: list[Any], is_rejection: Callable[[BaseException], bool]
) -> list[tuple[int, _T | BaseException]]:
    """
    Submit a batch. If the log rejects it, because it is too large or an entry is invalid, submit each half in turn.

    Args:
        submit: Takes a hard state and entries, like ``WAL.submit``.
        entries: The batch.
        is_rejection: Whether an exception from ``submit`` means that nothing has changed. Any other is raised.

    Returns:
        For each part, the number of its entries and the result of ``submit``; or 1 and the error of a rejected entry.
    """
    try:
        check_entry(entries[0])  # a caller may have reused its entry. The log checks the others against the first
        return [(len(entries), submit(None, entries))]
    except BaseException as error:
        if not is_rejection(error):
            raise
        if len(entries) == 1:
            return [(1, error)]
    half = len(entries) // 2
    return submit_in_parts(submit, entries[:half], is_rejection) + submit_in_parts(submit, entries[half:], is_rejection)
