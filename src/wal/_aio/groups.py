# SPDX-License-Identifier: Apache-2.0
"""Committing what a ``Batcher`` has collected, in its worker thread. Each item gets a result or an exception."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate, groupby, pairwise
from typing import Any, Protocol

from .._log.encoding import save_size
from .._log.log import Log


class _Save(Protocol):
    def wait(self) -> Any: ...


Append = bytes | list[bytes] | Callable[[], _Save]
"""One encoded value, several, or a function that submits a save of its own."""


def append_group(log: Log[Any], group: list[Append]) -> Sequence[Any]:
    """Append items in order, in as few saves as possible. The result is an index for ``bytes``, otherwise a range."""
    values: list[Any] = group
    if {*map(type, group)} == {bytes} and (size := save_size(values)) <= log._group_bytes:
        return log._commit(values, size)
    submitted = list(_submit(log, group))  # before any wait, so that they share a sync
    return [result for items, pending in submitted for result in _results(items, pending)]


def _submit(log: Log[Any], group: list[Any]) -> Iterator[tuple[list[Any], _Save | Exception]]:
    for is_function, items in groupby(group, callable):
        if is_function:
            yield from (([submit], _outcome(submit)) for submit in items)
        else:
            yield from _submit_merged(log, list(items))


def _submit_merged(log: Log[Any], items: list[Any]) -> Iterator[tuple[list[Any], _Save | Exception]]:
    values = [value for item in items for value in ((item,) if type(item) is bytes else item)]
    if len(items) == 1 or save_size(values) <= log._group_bytes:
        yield items, _outcome(log._submit, values)
    else:
        yield from _submit_merged(log, items[: len(items) // 2])
        yield from _submit_merged(log, items[len(items) // 2 :])


def _results(items: list[Any], pending: _Save | Exception) -> list[Any]:
    """Wait for a save, and divide its indexes among its items."""
    indexes = pending if isinstance(pending, Exception) else _outcome(pending.wait)
    if isinstance(indexes, Exception) or callable(items[0]):
        return [indexes] * len(items)
    ends = accumulate((1 if type(item) is bytes else len(item) for item in items), initial=0)
    return [
        indexes[start] if type(item) is bytes else indexes[start:end]
        for item, (start, end) in zip(items, pairwise(ends), strict=True)
    ]


def wait_for(saves: Sequence[_Save]) -> list[Exception | None]:
    """Complete the saves of a ``WAL``, given in the order of submission."""
    if _outcome(saves[-1].wait) is None:
        return [None] * len(saves)  # they are written in order, so the others are done too
    return [_outcome(save.wait) for save in saves]


def _outcome(function: Callable[..., Any], *arguments: Any) -> Any:
    """Return the result of a call, or its exception."""
    try:
        return function(*arguments)
    except Exception as error:
        return error
