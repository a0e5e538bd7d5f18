# SPDX-License-Identifier: Apache-2.0
"""Refusing a snapshot that would drop a time zone. The initial state and upgrades may, or a log would not open."""

from contextvars import ContextVar
from datetime import datetime, timedelta, tzinfo

from ..._runtime.interrupts import raise_interrupt

_FIXED_OFFSETS = "timezone", "TzInfo"  # the classes of the standard library and of pydantic
_SPANS = [timedelta(days) for days in range(28, 365, 28)]  # Morocco changes its clocks for only five weeks

lost_zones: ContextVar[list[tzinfo | None] | None] = ContextVar("lost_zones", default=None)
"""While a snapshot is encoded, this gets the first zone that it would drop."""

_constant: dict[tuple[int, int, int], tzinfo | None] = {}  # zones that keep their offset, by id and starting month


def report_lost_zone(moment: datetime, restored: tzinfo | None) -> None:
    """
    Note a zone in ``lost_zones`` if adding days to a time gives another offset after a restart.

    ``restored`` is the zone of the decoded time, or ``None`` if that is known to be a fixed offset.
    """
    cls, key = type(moment.tzinfo), (id(moment.tzinfo), moment.year, moment.month)
    if (lost := lost_zones.get()) != [] or key in _constant or cls.__name__ in _FIXED_OFFSETS:
        return
    try:
        changed = next((later for span in _SPANS if (later := moment + span).utcoffset() != moment.utcoffset()), None)
        is_lost = changed is not None and changed.replace(tzinfo=restored).utcoffset() != changed.utcoffset()
    except Exception as error:  # the calendar ends, or the zone knows nothing of those days
        raise_interrupt(error)
        return
    if changed is None and len(_constant) < 4096:  # testing each time of a state would triple the cost of a snapshot
        _constant[key] = moment.tzinfo
    if is_lost:
        lost.append(moment.tzinfo)
