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

DAY_S = 86_400

_UNITS = {
    1e-6: "us µs usec microsecond microseconds",
    1e-3: "ms msec millisecond milliseconds",
    1: "s sec secs second seconds",
    60: "m min mins minute minutes",
    3600: "h hr hrs hour hours",
    DAY_S: "d day days",
    7 * DAY_S: "w wk wks week weeks",
}
_LENGTHS = {unit: length for length, spellings in _UNITS.items() for unit in spellings.split()}
_CALENDAR_UNITS = "mo mos mon month months y yr yrs year years"
_TERM = r"(\d+(?:\.\d*)?|\.\d+) *([A-Za-zµ]+),? *"

_MONTHS = "JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER"
_MONTH_NUMBERS = {name: number for number, month in enumerate(_MONTHS.split(), 1) for name in (month, month[:3])}
_DATES = (
    r"(?P<year>\d{4})([-/._])(?P<month>\d\d?)\2 ?(?P<day>\d\d?)",
    rf"(?P<day>\d\d?)[ -](?P<month>{'|'.join(_MONTH_NUMBERS)})[ -](?P<year>\d{{4}})",
    rf"(?P<month>{'|'.join(_MONTH_NUMBERS)}) (?P<day>\d\d?),? (?P<year>\d{{4}})",
)
_OTHER_ISO_DATES = r"\d{8}|\d{4}-W\d\d(-\d(?!\d))?|\d{4}W\d\d\d?"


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
    """Return the seconds in text such as ``500ms``, ``1h30m`` or ``7 Days``. A bare number counts in ``unit_s``."""
    with suppress(ValueError):
        return seconds(name, float(text)) * unit_s
    words = " ".join(text.split())
    terms = re.findall(_TERM, words) if re.fullmatch(f"(?:{_TERM})+", words) else []
    units = [unit for _, unit in terms]
    if any(unit.lower() in _CALENDAR_UNITS.split() for unit in units):
        reason = ": months and years vary in length; write days, such as 180d"
    elif not units or any(unit.lower() not in _LENGTHS for unit in units):
        reason = ""
    else:
        total = sum(float(number) * _LENGTHS[unit.lower()] for number, unit in terms)
        if total == 0 or not _may_mean_months(units, counts_days=unit_s >= DAY_S):
            return total
        reason = ": it could mean minutes or months; write minutes as in 6min, and months in days, as in 180d"
    raise ValueError(
        f"{name} must be a duration of 0 or more, such as 500ms, 30s, 1h30m or 7d, not {text!r:.80}{reason}"
    )


def _may_mean_months(units: list[str], *, counts_days: bool) -> bool:
    """Return whether the other units leave open what an ``M`` stands for, or an ``m`` where days are usual."""
    lengths = [_LENGTHS[unit.lower()] for unit in units]
    for position, unit in enumerate(units):
        if unit == "M" and 3600 not in lengths[:position] and 1 not in lengths[position:]:
            return True
        if unit == "M" or (unit == "m" and counts_days):
            return len(units) == 1 or max(lengths[position:]) >= DAY_S
    return False


def timestamp(name: str, value: Time, *, inclusive: bool = False) -> float:
    """
    Return a point in time as seconds since the epoch.

    Args:
        name: The name of the argument.
        value: A ``datetime``, a ``date`` (its start), a Unix timestamp, or text: ISO 8601, or a spelling as clear as
            ``2027/1/31 9:30`` or ``31 Jan 2027 6:30 pm``. Without a UTC offset, it is in local time.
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
    if re.fullmatch(r"@?\d+(\.\d+)?", text) and not re.fullmatch(r"\d{8}|\d{12}|\d{14}", text):
        return _check_unix_time(float(text.removeprefix("@")))
    text = re.sub(r"^(\d{8})(\d{4}|\d{6})(?!\d)", r"\1T\2", " ".join(text.upper().split()))
    day, rest = _split_date(text)
    clock = _iso_clock(rest) if rest else "00:00"
    _check_clock(clock)
    try:
        moment = datetime.fromisoformat(f"{day}T{clock}")
    except ValueError:  # its message would quote text that the user has not written
        raise ValueError("the date, the time of day or the UTC offset is malformed or out of range") from None
    if _is_ambiguous(moment):
        raise ValueError("a clock change repeats or skips this local time; add a UTC offset")
    if inclusive and re.match(r"(\d\d:\d\d:\d\d|\d{6})($|[Z+-])", clock):
        return math.nextafter(_to_timestamp(moment) + 1, -math.inf)
    return _to_timestamp(moment)


def _split_date(text: str) -> tuple[str, str]:
    """Return the date that text starts with, in ISO 8601, and the rest."""
    if found := re.match(_OTHER_ISO_DATES, text):
        return found[0], re.sub("^-", "T", text[found.end() :])  # as in the file name 20270131-1800
    for pattern in _DATES:
        if found := re.match(rf"{pattern}(?!\d)", text):
            month = int(found["month"]) if found["month"].isdigit() else _MONTH_NUMBERS[found["month"]]
            return date(int(found["year"]), month, int(found["day"])).isoformat(), text[found.end() :]
    raise ValueError("write the year, the month and the day, in this order")


def _iso_clock(rest: str) -> str:
    """Return what follows a date as an ISO 8601 time of day."""
    if re.match(r" ?([+-]|(UTC|GMT|Z)$)", rest):
        raise ValueError("a UTC offset needs a time of day")
    found = re.fullmatch(r"(?:, |\D)(\d.*)", rest)
    if not found:
        raise ValueError("write the date, a space, and the time of day")
    text = found[1]
    if re.search(r"(^|[+-])(\d{1,4}|\d\d?:\d\d?)[.,]", text):  # 18.15 would be 18:00:00.15, also in an offset
        raise ValueError("only seconds can have a fraction; write hours and minutes with a colon, as in 18:15")
    text = re.sub(r" ?(UTC|GMT|Z)$", "Z", text)
    text = re.sub(r" (?=[+-][\d:]+$)", "", text)
    text = re.sub(
        r"^(\d\d?):(\d\d?):(\d\d?)(?!\d)", lambda found: ":".join(part.zfill(2) for part in found.groups()), text
    )
    text = re.sub(r"(?:^|(?<=[+-]))(\d)(?!\d)", r"0\1", text)  # the hour, and that of the offset
    if found := re.fullmatch(r"(\d\d)(:[\d:.,]+)? ?([AP])(?:\.?M\.?)?(Z|[+-].+)?", text):
        hour, minutes, half, offset = found.groups("")
        if not 1 <= int(hour) <= 12:
            raise ValueError("with am or pm, the hour must be from 1 to 12")
        return f"{int(hour) % 12 + (12 if half == 'P' else 0):02}{minutes}{offset}"
    return text


def _check_clock(clock: str) -> None:
    """Refuse a time of day that ``fromisoformat`` would misread."""
    if re.match(r"\d\d-\d\d(?![\d:])", clock):
        raise ValueError("it is ambiguous; write 18:15 for hours and minutes, or 18:00-05:00 for a UTC offset")
    if re.match(r"\d\d(:?\d\d){0,2}\d[Z+-]", clock):  # it skips one character before an offset
        raise ValueError("it has a digit too many or too few; write hours and minutes as in 18:15")
    # Programs write seconds and then an offset, and may use any. Elsewhere, the hyphen may separate, or form a range.
    is_complete = re.fullmatch(r"\d\d:?\d\d:?\d\d([.,]\d+)?-\d\d:?\d\d", clock)
    offset = re.search(r"-(\d\d):?(\d\d)?", clock)
    if offset and not is_complete and (int(offset[1]), int(offset[2] or 0)) > (12, 0):
        raise ValueError("what follows the hyphen is no UTC offset of any place; write a single time, as in 18:15:30")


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
