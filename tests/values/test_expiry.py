"""``Keep(seconds=...)`` holds however rarely a log is appended to."""

import time

import pytest

import wal
from support.costs import measure
from support.damage import flip_bit
from support.logs import segments, tree
from support.value_logs import values

DAY = 86_400
WEEK = wal.Keep(seconds=7 * DAY)


@pytest.fixture
def wait(monkeypatch):
    """Return a function that moves all clocks forward by a number of days."""
    skipped = [0.0]
    monkeypatch.setattr(time, "time", lambda now=time.time: now() + skipped[0])
    monkeypatch.setattr(time, "monotonic", lambda now=time.monotonic: now() + skipped[0])
    monkeypatch.setattr(time, "time_ns", lambda now=time.time_ns: now() + int(skipped[0] * 1e9))
    return lambda days: skipped.append(skipped.pop() + days * DAY)


@pytest.mark.parametrize("step", [0.3, 1.1, 5, 7.9, 90])
@pytest.mark.parametrize("reopens", [False, True])
@pytest.mark.slow(everywhere=True)
def test_values_expire_within_an_eighth_of_the_limit_and_never_early(backend, wait, step, reopens):
    log = wal.open(backend(), keep=WEEK)
    for number in range(1, int(12 / step) + 4):
        if reopens:
            log.close()
            log = wal.open(backend(), keep=WEEK)
        log.append(b"value")
        oldest, removed = (number - log.first_index) * step, (number - log.first_index + 1) * step
        assert oldest <= 7 * 9 / 8
        assert log.first_index == 1 or removed > 7
        wait(step)
    log.close()


def test_opening_removes_all_values_if_all_have_expired(backend, wait):
    with wal.open(backend(), keep=WEEK) as log:
        log.extend([b"one", b"two"])
    wait(8)
    with wal.open(backend(), keep=WEEK) as log:
        assert (values(log), log.append(b"three"), values(log)) == ([], 3, [b"three"])


def test_a_segment_from_before_the_limit_expires_with_its_last_value(memory, wait):
    with wal.open(memory, sync=False) as log:
        for _ in range(30):
            wait(1)
            log.append(b"a private message" + bytes(100_000))
    with wal.open(memory, keep=WEEK, sync=False) as log:
        for _ in range(6):
            wait(1)
            assert measure(lambda: log.append(b"later"))["bytes"] < 3_000_000, "it was read when the log was opened"
            assert log.first_index == 1
        wait(1.1)
        log.append(b"later")
        assert log.first_index == 31
    assert not any(b"a private message" in data for data in tree(memory).values() if data)


def test_damage_does_not_make_the_values_after_it_expire_early(path, wait):
    with wal.open(path) as log:
        log.append(b"old")
        log.append(bytes(10_000))
        wait(9)
        log.append(b"recent")
    wal.open(path, keep=WEEK).close()  # starts a segment
    flip_bit(segments(path)[0], 8 * 5000)
    with wal.open(path, keep=WEEK) as log:
        log.append(b"later")
        wait(6)
        log.append(b"later")
        assert log.first_index == 1
        wait(1.1)
        log.append(b"later")
        assert log.first_index == 4


def test_a_busy_log_has_about_nine_segments(memory, wait):
    with wal.open(memory, keep=WEEK, sync=False) as log:
        for _ in range(200):
            log.append(b"value")
            wait(0.1)
    assert 8 <= len(segments(memory)) <= 10
