"""Durations and times as users write them."""

import math
import time
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

import pytest

from wal._times import format_time, optional_seconds, parse_duration, seconds, timeout, timestamp

MIDNIGHT = datetime(2026, 12, 27).timestamp()
NOON_UTC = datetime(2026, 12, 27, 12, tzinfo=UTC).timestamp()


@pytest.mark.parametrize("parse", [seconds, optional_seconds, timeout])
def test_a_duration_is_a_number_or_a_timedelta(parse):
    assert [parse("wait_s", value) for value in (0, 1.5, Decimal(2), timedelta(minutes=1))] == [0, 1.5, 2, 60]
    for wrong in "1", True, [1], math.nan:
        with pytest.raises((TypeError, ValueError), match=r"^wait_s must be"):
            parse("wait_s", wrong)


def test_only_a_timeout_may_be_negative():
    assert [timeout("wait_s", value) for value in (-1, None, math.inf, timedelta.max)] == [0, None, None, None]
    with pytest.raises(ValueError, match="wait_s must be 0 or greater, not -1"):
        seconds("wait_s", -1)
    with pytest.raises(ValueError, match="wait_s must be greater than 0"):
        seconds("wait_s", timedelta(), positive=True)


def test_durations_on_the_command_line_have_units():
    texts = "2", "500ms", "1h30m", "7 days", "5 min"
    assert [parse_duration("--keep", text, 10) for text in texts] == [20, 0.5, 5400, 604_800, 300]
    for wrong in "", "-1", "nan", "1M", "1h30", "soon":
        with pytest.raises(ValueError, match="--keep must be a duration"):
            parse_duration("--keep", wrong)


def test_spellings_of_a_time():
    for value in date(2026, 12, 27), datetime(2026, 12, 27), "20261227", "2026-12-27", "202612270000", "20261227000000":
        assert timestamp("at", value) == MIDNIGHT, value
    for value in "2026-12-27T12:00Z", "2026-12-27 12:00:00 UTC", "2026-12-27 13:00:00 +0100", NOON_UTC, f"{NOON_UTC}":
        assert timestamp("at", value) == NOON_UTC, value
    assert timestamp("at", datetime.min) < 0 < NOON_UTC < timestamp("at", datetime.max)


@pytest.mark.parametrize(
    "value", ["2026", "261227", "20261327", "2026122718", "2026-12-27+01:00", "12/27/26", "", 20261227, math.nan, None]
)
def test_an_unclear_time_is_rejected(value):
    with pytest.raises((TypeError, ValueError), match=r"^at must be"):
        timestamp("at", value)


@pytest.mark.skipif(not hasattr(time, "tzset"), reason="POSIX only: tzset")
def test_a_printed_time_round_trips_across_a_clock_change():
    change = datetime(2026, 10, 25, 1, tzinfo=UTC).timestamp()
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
            time.tzset()
            for second in range(int(change) - 7200, int(change) + 7200, 1800):
                text = format_time(second + 0.75)
                assert timestamp("at", text) == second
                assert second + 0.999 < timestamp("at", text, inclusive=True) < second + 1
            with pytest.raises(ValueError, match="add a UTC offset"):
                timestamp("at", "2026-10-25 02:30:00")
    finally:
        time.tzset()
