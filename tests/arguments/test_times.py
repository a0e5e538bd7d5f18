"""Durations and times as users write them."""

import math
import time
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from itertools import product

import pytest

from wal._arguments.times import format_time, optional_seconds, parse_duration, seconds, timeout, timestamp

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
    for wrong in "", "-1", "nan", "1M", "1h30", "soon", "1,500", "1,500s":
        with pytest.raises(ValueError, match="--keep must be a duration"):
            parse_duration("--keep", wrong)


DAY = 86_400
PERIODS = {
    "30": 30 * DAY,
    "0.5": DAY / 2,
    "inf": math.inf,
    "1,000": 1000 * DAY,
    "1,000 days 12 hours": 1000.5 * DAY,
    "30D": 30 * DAY,
    "30 Days": 30 * DAY,
    "2W": 14 * DAY,
    "12 hrs": DAY / 2,
    "1 day, 12 hours": DAY * 1.5,
    "90min": 5400,
    "90 MINS": 5400,
    "1h30m": 5400,
    "1H30M": 5400,
    "30m1h": 5400,
    "1d30m": DAY + 1800,
    "5m30s": 330,
    "5M30S": 330,
    "500MS": 0.5,
    "0m": 0,
}


def test_spellings_of_a_period():
    assert {text: parse_duration("--keep", text, DAY) for text in PERIODS} == PERIODS


@pytest.mark.parametrize("text", ["6m", " 6 m ", "1.5m", "6m15d", "6m 2w", "6m15d12h", "6M", "6M15D", "1d6M", "6M12H"])
def test_months_are_not_taken_for_minutes(text):
    with pytest.raises(ValueError, match=r"minutes or months; write .*6min.*180d"):
        parse_duration("--keep", text, DAY)


def test_only_a_small_m_is_minutes_among_seconds():
    assert parse_duration("--interval", "5m") == 300
    with pytest.raises(ValueError, match="minutes or months"):
        parse_duration("--interval", "5M")


@pytest.mark.parametrize("text", ["6mo", "6 Months", "1y", "1y6m", "1 year 2 days"])
def test_months_and_years_must_be_written_in_days(text):
    with pytest.raises(ValueError, match="write days, such as 180d"):
        parse_duration("--keep", text, DAY)


TIMES = {
    "2026-03-04T09:30": [
        "2026-03-04 9:30",
        "2026-3-4T9:30",
        "2026/03/04 09:30:00",
        "2026.3.4, 9:30",
        "2026-03-04   9:30:0",
        "2026-03-04_09:30",
        "20260304-0930",
        "2026-W10-3T09:30",
        "4 Mar 2026 9:30 am",
        "March 4, 2026, 9:30\u202fAM",
    ],
    "2026-03-04T00:00": ["2026/3/4", "04-Mar-2026", "2026W103", "2026-03-04 12:00 a.m."],
    "2026-03-04T12:00": ["2026-03-04 12", "2026-03-04 12pm"],
    "2026-03-04T18:15:30.250": ["2026-03-04 18:15:30,25", "20260304T181530.25", "2026/03/04 6:15:30.25 PM"],
    "2026-03-04T18:15-05:00": ["2026-03-04T18:15-05", "20260304T1815-05", "2026/03/04 6:15pm -5", "202603042315Z"],
    "2026-03-04T18:00-05:00": ["2026-03-04T18-05:00", "2026-03-04T18-0500", "2026-03-04 18 -05:00", "2026-03-05T00+01"],
    "2026-03-04T18:00-12:00": ["2026-03-04T18-1200", "2026-03-04 18:00-12", "2026-03-05 21:00+15:00"],
    "2026-03-04T09:00-13:00": ["2026-03-04T09:00:00-13:00", "2026-03-04 09:00:00.000 -1300"],
    "2026-03-04T09:30+05:30": ["2026-03-04 9:30+5:30", "2026/03/04 4:00 utc", "2026-03-04 04:00:00 Z"],
    "2026-03-04T18:30:00.123456+01:00": [
        "2026-03-04 6:30:00.123456 PM UTC+01:00",
        "2026-03-04 6:30:00.123456789pm GMT+0100",
        "2026-03-04 18:30:00.123456 CET +0100",
        "2026-03-04 18:30:00:123456+01",
        "20260304T183000123456+0100",
    ],
    "2026-03-04T21:00Z": ["2026-03-04 0900pZ", "2026-03-04 21:00h+00", "2026-03-04 21:00:00.Z", "2026-03-04 24:00+03"],
    "2026-03-04T09:00-10:00": [
        "2026-03-04T09:00-10:00",
        "2026-03-04 09:00-10:00",
        "2026-03-04 9:00:00-10:00",
        "2026-03-04 9:00-1000",
        "2026-03-04 9:00 UTC-10",
        "2026-03-04T09:00:00-10:00:00",
        "4 Mar 2026 09:00 -10:00",
        "2026/3/4 11:00 am -08:00",
    ],
    "2026-03-04T03:00-05:00": ["2026/03/04 03:00-05:00", "2026.03.04 03:00-05"],
    "2026-03-04T16:00Z": ["2026-03-04 16h UTC", "2026-03-04 17h +0100", "2026-03-04 16:00:00. Z"],
    "2026-03-04T07:00-08:00": ["2026-03-04 7:00-08:00", "2026-03-04 10:00 -5", "2026-03-04 15:00-0"],
}


@pytest.mark.parametrize("moment", TIMES)
def test_a_clear_time_is_accepted(moment):
    expected = datetime.fromisoformat(moment).timestamp()
    assert {text: timestamp("at", text) for text in TIMES[moment]} == dict.fromkeys(TIMES[moment], expected)


def test_an_upper_bound_includes_its_second_in_every_spelling():
    for text in "2026-12-27 00:00:00", "2026/12/27 0:00:00", "20261227-000000", "27 Dec 2026 12:00:00 am":
        assert MIDNIGHT + 0.999 < timestamp("at", text, inclusive=True) < MIDNIGHT + 1, text
    assert timestamp("at", "2026/12/27 0:00", inclusive=True) == MIDNIGHT


@pytest.mark.one_quick_case
@pytest.mark.parametrize("day", ["2026-03-04", "20260304", "2026/3/4", "2026-W10-3", "4 Mar 2026"])
@pytest.mark.parametrize(
    ("rests", "advice"),
    [
        ([" 18.15", "T18,15", " 9.30", "T18:15.5", "T1815.5", " 18.15Z", " 18.15.30", "T18:15+05.30"], "as in 18:15"),
        (["_18-15", "T18-05", " 18-00", " 9-15", " 18-5", "_18-15-30", "T18-15Z"], "write 18:15 for hours and minutes"),
        ([" 18 -05", " 9 -5", " 6pm-7"], "write 18:15 for hours and minutes"),
        (["T18-1530", "T18-15:30", " 18:15-18:30", " 18:15 -18:30", "_1815-1830", " 18:15-20"], "no UTC offset"),
        ([" 18:15:00-18:30:00", " 12:00-12:30", " 6:15pm-18:30"], "no UTC offset"),
        ([" 123Z", " 18:305Z", " 181+01", " 12345 UTC", " 18:30:005-05:00", "T1830005Z"], "a digit too many"),
        (["+01:00", " +0100", " -05", "Z", " UTC"], "needs a time of day"),
        ([" 18:30 pm", " 0:30 am"], "from 1 to 12"),
        ([" noon", "T", "\N{MINUS SIGN}05:00"], "the time of day"),
        ([" 9:00-10:00", " 9:00 -10:00", " 9-10:00", " 9:30-11", " 9am-10:00", " 8:15-9:45"], "may be a range"),
        ([" 9:00-5:00", " 12:00-1:00", " 6:15pm-7:30", " 9:00pm-11:00", " 9:00:00-10:00:00"], "may be a range"),
        ([" 09:00-10:30", "T09:15-09:45", " 0900-1030", " 09:00:00-10:00:00"], "may be a range"),
        ([" 18:15+05:75", " 18:15+0560", " 18:15:00-05:00:60", " 18:15+24:00", " 18:60", " 24:01"], "out of range"),
        ([" 18:30:00.123456 or so+01:00", " 18:30:00.123456 EST+5", " 18:30x+01:00", " 18:30:Z"], "malformed"),
    ],
)
def test_a_time_of_day_is_not_misread(day, rests, advice):
    for rest in rests:
        with pytest.raises(ValueError, match=advice):
            timestamp("at", day + rest)


@pytest.mark.parametrize(
    "text",
    [
        "Sun 2026-12-27 12:00:00 UTC",
        "Sun 2026-12-27 12:00:00.000000 UTC",
        "Sun 2026-12-27 09:00:00 -03",
        "Sun 2026-12-27 17:45:00 +0545",
        "Sun 2026-12-27 12:00:00 UTC; 1h 5min ago",
        "Sun 2026-12-27 12:00:00 GMT; 2 days left",
        "Sun 2026-12-27 12:00:00 UTC; 1.234s ago",
        "Sun 2026-12-27 12:00:00 UTC; 250\N{GREEK SMALL LETTER MU}s ago",
        "Sun 2026-12-27 12:00:00 UTC; now",
        "2026-12-27 13:00:00 +01:00 CET",
        "2026-12-27 09:00:00 -03:00 -03",
        "Sat 2026-12-26 24:00-12:00",
        "2026-12-27 12:00:00 +0000 UTC",
        "2026-12-27 12:00:00 +0000 +0000",
        "2026-12-27 13:00:00.000000000 +0100 CET m=+0.000012345",
        "2026-12-27 06:00:00 -0600 CST",
        "2026-12-27 20:00:00 +0800 CST",
        "2026-12-27 22:00:00 +1000 ChST",
        "2026-12-27 09:00:00 -0300 -03",
        "2026-12-27 17:45:00 +0545 +0545",
        "Sun Dec 27 12:00:00 UTC 2026",
        "Sun Dec 27 07:00:00 -0500 2026",
        "Sun, 27 Dec 2026 12:00:00 GMT",
        "Sunday, 27 December 2026 13:00 +0100",
    ],
)
def test_a_time_from_systemd_or_go_is_read(text):
    assert timestamp("at", text) == NOON_UTC


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("Sun 2026-12-27 13:00:00 CET", "several meanings; write its UTC offset"),
        ("Sun 2026-12-27 06:00:00.25 CST; 3s ago", "several meanings"),
        ("Sun Dec 27 07:00:00 AM EST 2026", "several meanings"),
        ("Sun, 27 Dec 2026 15:00:00 MSK", "several meanings"),
        ("Mon 2026-12-27 12:00:00 UTC", "day of the week does not match"),
        ("2026-12-27 13:00:00 +0100 UTC", "disagree"),
        ("2026-12-27 13:00:00 +01:00 UTC", "disagree"),
        ("2026-12-27 13:00:00 +0100 +02", "disagree"),
        ("Dec 27 12:00:00", "lacks the year"),
        ("Dec  7 12:00:00.000", "lacks the year"),
        ("27 Dec 26 12:00 UTC", "four digits"),
        ("Sunday, 27-Dec-26 12:00:00 UTC", "four digits"),
    ],
)
def test_a_time_from_systemd_or_go_is_refused_with_its_cause(text, cause):
    with pytest.raises(ValueError, match=cause):
        timestamp("at", text)


def test_a_range_after_a_date_in_words_is_not_an_offset():
    with pytest.raises(ValueError, match="may be a range"):
        timestamp("at", "4 Mar 2026 09:00-10:00")


def test_what_python_prints_is_read_back_in_every_zone():
    for hours, hour in product([*range(-12, 15), -9.5, -3.5, 5.75], [0, 3, 9, 12, 23]):
        moment = datetime(2026, 3, 4, hour, tzinfo=timezone(timedelta(hours=hours)))
        texts = [moment.isoformat(*form) for form in product("T ", ["hours", "minutes", "seconds", "microseconds"])]
        texts += map(moment.strftime, ["%Y%m%dT%H%M%z", "%Y/%m/%d %H:%M %z", "%d %b %Y %I:%M:%S.%f %p %Z"])
        assert {text: timestamp("at", text) for text in texts} == dict.fromkeys(texts, moment.timestamp())


@pytest.mark.parametrize("text", ["2026/3/4 9:30 here", "4 Mar 2026 18h15", "2026-w60-1"])
def test_an_error_quotes_only_what_was_typed(text):
    with pytest.raises(ValueError, match="malformed") as caught:
        timestamp("at", text)
    assert str(caught.value).count("2026") == 1 and repr(text) in str(caught.value)


@pytest.mark.parametrize("text", ["03/04/2026", "04.03.2026 18:30", "25/12/2026", "26-03-04", "4 Mar 26", "18:30"])
def test_the_order_of_a_date_is_not_guessed(text):
    with pytest.raises(ValueError, match="write the year, the month and the day"):
        timestamp("at", text)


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
