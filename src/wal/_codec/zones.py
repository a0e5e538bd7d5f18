# SPDX-License-Identifier: Apache-2.0
"""Reporting a time zone that a snapshot drops. A refusal or a warning would stop programs that only display times."""

from __future__ import annotations

from datetime import datetime, timedelta, tzinfo

from .._calls import raise_interrupt
from .._logger import attributes, logger

_FIXED_OFFSETS = "timezone", "TzInfo"  # the classes of the standard library and of pydantic
_SPANS = [timedelta(days) for days in range(28, 365, 28)]  # Morocco changes its clocks for only five weeks

_reported: set[type] = set()


def report_lost_zone(moment: datetime, restored: tzinfo | None) -> None:
    """
    Log once for each class of zones if adding days to a time gives another offset after a restart.

    ``restored`` is the zone of the decoded time, or ``None`` if that is known to be a fixed offset.
    """
    if (cls := type(moment.tzinfo)).__name__ in _FIXED_OFFSETS or cls in _reported:
        return
    try:
        offset = moment.utcoffset()
        later = (each for span in _SPANS if (each := moment + span).utcoffset() != offset)
        is_lost = any(each.replace(tzinfo=restored).utcoffset() != each.utcoffset() for each in later)
    except Exception as error:  # the calendar ends, or the zone knows nothing of those days
        raise_interrupt(error)
        return
    if is_lost:
        _reported.add(cls)
        message = (
            "a snapshot stores only the offset of a datetime in the state, and not its zone %s. After a restart, adding"
            " days to it ignores daylight saving time. Keep the time in UTC, and the zone's name in another field"
        )
        logger.warning(message, moment.tzinfo, extra=attributes("zone_not_stored"))
