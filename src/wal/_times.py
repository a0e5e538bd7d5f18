# SPDX-License-Identifier: Apache-2.0
"""
Parse the durations and points in time that users pass in.

Every function takes the name of the argument, for its error message. Convert once, at the public entry point: the
layers below work with floats.
"""

from __future__ import annotations

import math
import re
from _thread import TIMEOUT_MAX
from contextlib import suppress
from datetime import date, datetime, timedelta

Duration = float | timedelta
"""A number of seconds, or a ``timedelta``."""

Time = datetime | date | float | str
"""A point in time: see ``timestamp``."""

_UNITS = {
    1e-6: ("us", "µs"),
    1e-3: ("ms",),
    1: ("s", "sec", "second", "seconds"),
    60: ("m", "min", "minute", "minutes"),
    3600: ("h", "hour", "hours"),
    86_400: ("d", "day", "days"),
    604_800: ("w", "week", "weeks"),
}
_TERM = r"(\d+(?:\.\d*)?|\.\d+) *([a-zµ]+) *"


def seconds(name: str, value: Duration, *, positive: bool = False) -> float:
    """Return a duration in seconds. It may be infinite but not negative, and with ``positive``, not zero."""
    number = _to_seconds(name, value)
    if number < 0 or (positive and number == 0):
        raise ValueError(f"{name} must be {'greater than 0' if positive else '0 or greater'}, not {value}")
    return number


def optional_seconds(name: str, value: Duration | None, *, positive: bool = False) -> float | None:
    """Like ``seconds``, but pass ``None`` through."""
    return None if value is None else seconds(name, value, positive=positive)


def timeout(name: str, value: Duration | None) -> float | None:
    """
    Return a timeout that locks and events accept, or ``None`` to wait forever.

    A negative timeout, as computed from a deadline that has passed, becomes 0.
    """
    if value is None:
        return None
    number = _to_seconds(name, value)
    return None if number >= TIMEOUT_MAX else max(number, 0.0)


def _to_seconds(name: str, value: Duration) -> float:
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, bool) or not hasattr(value, "__float__"):
        raise TypeError(f"{name} must be a number of seconds or a timedelta, not {value!r:.80}")
    if math.isnan(value):
        raise ValueError(f"{name} must be 0 or greater, not nan")
    return float(value)


def parse_duration(name: str, text: str, unit_s: float = 1.0) -> float:
    """Return the seconds in text such as ``500ms``, ``1h30m`` or ``7 days``. A bare number counts in ``unit_s``."""
    with suppress(ValueError):
        return seconds(name, float(text)) * unit_s
    terms = text.strip()
    if re.fullmatch(f"(?:{_TERM})+", terms):
        units = {unit: length for length, spellings in _UNITS.items() for unit in spellings}
        with suppress(KeyError):
            return sum(float(number) * units[unit] for number, unit in re.findall(_TERM, terms))
    raise ValueError(f"{name} must be a duration of 0 or more, such as 500ms, 30s, 1h30m or 7d, not {text!r:.80}")


def timestamp(name: str, value: Time, *, inclusive: bool = False) -> float:
    """
    Return a point in time as seconds since the epoch.

    Args:
        name: The name of the argument.
        value: A ``datetime``, a ``date`` (its start), ISO 8601 text, or a Unix timestamp. Without a UTC offset, it is
            in local time.
        inclusive: Text in whole seconds stands for the end of that second. Use this for upper bounds, so that they
            include everything that ``format_time`` prints as this text.
    """
    if isinstance(value, bool) or not isinstance(value, (date, str, int, float)):
        raise TypeError(f"{name} must be a datetime, a date, ISO 8601 text or a Unix timestamp, not {value!r:.80}")
    if isinstance(value, datetime):
        return _to_timestamp(value)
    if isinstance(value, date):
        return _to_timestamp(datetime(value.year, value.month, value.day))
    try:
        return _parse_time(value.strip(), inclusive) if isinstance(value, str) else _check_unix_time(value)
    except ValueError as error:
        raise ValueError(
            f"{name} must be a time such as 2027-01-31, '2027-01-31 18:00:00' or 2027-01-31T17:00:00Z,"
            f" not {value!r:.80}: {error}"
        ) from None


def _check_unix_time(number: float) -> float:
    """Reject what is more likely a year, a compact date or a duration than a time before 1973."""
    if number != 0 and not 1e8 <= number < 1e11:
        raise ValueError("it is out of range for a Unix timestamp in seconds")
    return float(number)


def _parse_time(text: str, inclusive: bool) -> float:
    if re.fullmatch(r"20\d\d(0[1-9]|1[0-2])[0-3]\d[0-2]\d", text):
        raise ValueError(f"it is ambiguous; write {text[:8]}T{text[8:]} for an hour or @{text} for a Unix timestamp")
    if re.fullmatch(r"\d{13}", text):  # milliseconds
        return int(text) / 1000
    if re.fullmatch(r"\d{12}|\d{14}", text):
        text = f"{text[:8]}T{text[8:]}"
    elif re.fullmatch(r"@?\d+(\.\d+)?", text) and not re.fullmatch(r"\d{8}", text):
        return _check_unix_time(float(text.removeprefix("@")))
    text = re.sub(r" ?(UTC|GMT)$", "Z", text.upper())
    text = re.sub(r" (?=[+-][\d:]+$)", "", text)
    if re.match(r"\d{4}-\d\d-\d\d[+-]", text):  # fromisoformat would read the offset as a time of day
        raise ValueError("a UTC offset needs a time of day")
    moment = _parse_datetime(text)
    if _is_ambiguous(moment):
        raise ValueError("a clock change repeats or skips this local time; add a UTC offset")
    if inclusive and re.search(r"[T _](\d\d:\d\d:\d\d|\d{6})($|[Z+-])", text):
        return math.nextafter(_to_timestamp(moment) + 1, -math.inf)
    return _to_timestamp(moment)


def _parse_datetime(text: str) -> datetime:
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        for pattern in "%Y-%m-%d", "%Y-%m-%d %H:%M:%S", "%Y-%m-%dT%H:%M:%S":  # these need no leading zeros
            with suppress(ValueError):
                return datetime.strptime(text, pattern)
        raise


def _to_timestamp(moment: datetime) -> float:
    try:
        return moment.timestamp()
    except (OSError, OverflowError, ValueError):  # such as datetime.min, for which there is no local time
        return (moment - datetime(1970, 1, 1)).total_seconds()


def _is_ambiguous(moment: datetime) -> bool:
    return _to_timestamp(moment.replace(fold=0)) != _to_timestamp(moment.replace(fold=1))


def format_time(time_s: float) -> str:
    """Format a Unix timestamp in local time, to the second. A time that occurs twice gets its UTC offset."""
    moment = datetime.fromtimestamp(math.floor(time_s))
    return (moment.astimezone() if _is_ambiguous(moment) else moment).isoformat(" ")
