# SPDX-License-Identifier: Apache-2.0
"""
Reading the events of an open machine, for ``events``.

This needs no lock of the machine, because an event never changes once it is durable. It can only be removed.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, islice

from .._errors import CompactedError, UnavailableError, WALClosedError
from .._options import clamp_stop, integer
from .events import Events, Page


def read_history(events: Events, start: int | None, stop: int | None) -> Iterator[Page]:
    """Yield the pages of a range, which ends with the last event that is durable when the first page is asked for."""
    _check_open(events)
    stop = clamp_stop(stop, events.last_index + 1)
    if start is None:
        pages = _read_from_first(events, stop)
    elif (start := integer("start", start)) < 1:
        raise UnavailableError(start, f"{events.path}: there is no event {start}. Indexes start at 1")
    else:
        pages = events.read(start, stop)
    for page in pages:
        yield page
        _check_open(events)


def _read_from_first(events: Events, stop: int) -> Iterator[Page]:
    while True:
        first = events.first_index
        pages = events.read(first, stop)
        try:
            return chain([*islice(pages, 1)], pages)
        except CompactedError:
            if events.first_index == first:  # otherwise a snapshot has just removed the first events
                raise


def _check_open(events: Events) -> None:
    if events.commits.closed:
        raise WALClosedError(f"{events.path} is closed")
