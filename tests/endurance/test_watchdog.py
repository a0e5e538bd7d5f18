"""The watchdog's verdicts. `make endurance` runs the endurance test itself."""

import pytest

from endurance import watchdog
from endurance.boards import Board, Boards, Clocks
from endurance.watchdog import MAX_GROWTH, STALL_S, TICK_S

pytestmark = pytest.mark.linux("the endurance test reads /proc")


def clocks_after_a_minute(states, cores, tick_s=TICK_S):
    clocks = Clocks()
    for _ in range(round(60 / tick_s)):
        watchdog.advance(clocks, tick_s, set(states), cores * tick_s)
    return clocks


@pytest.mark.parametrize(
    ("states", "cores", "tick_s"),
    [("SR", 0.01, TICK_S), ("SD", 0, TICK_S), ("RT", 1, TICK_S), ("S", 0, 60)],
    ids=["starved", "slow disk", "stopped", "suspended machine"],
)
def test_a_crowded_machine_does_not_pass_for_a_hang(states, cores, tick_s):
    clocks = clocks_after_a_minute(states, cores, tick_s)
    assert clocks.fair_s < watchdog.OVERSTAY_S and clocks.idle_s < watchdog.LATE_S


@pytest.mark.parametrize(("states", "cores"), [("S", 0), ("R", 2)], ids=["deadlock", "endless loop"])
def test_a_hang_runs_the_fair_clock(states, cores):
    assert clocks_after_a_minute(states, cores).fair_s == pytest.approx(60)


def test_a_call_is_reported_only_after_its_deadline():
    board = Board()
    board.calls[3].what, board.calls[3].start_s, board.calls[3].deadline_s = b"poll", 1, 7
    assert list(watchdog.service_faults(board, 7, [])) == []
    assert list(watchdog.service_faults(board, 8, [])) == ["poll has not returned after 7 s"]
    board.clear(8)
    assert list(watchdog.service_faults(board, 9, [])) == []
    assert list(watchdog.service_faults(board, 9 + STALL_S, [])) == [f"has made no call for {STALL_S} s"]


@pytest.mark.parametrize("what", MAX_GROWTH)
@pytest.mark.parametrize(
    ("level", "is_leak"),
    [
        pytest.param(lambda second: second / 30, True, id="steady"),
        pytest.param(lambda second: second / 30 + second % 5 * 10, True, id="steady under bursts"),
        pytest.param(lambda second: second % 5 * second, False, id="ever larger bursts"),
        pytest.param(lambda second: 10 * (second > 50), False, id="one step"),
        pytest.param(lambda second: min(second, 55), False, id="levels off"),
    ],
)
def test_only_a_floor_that_keeps_rising_is_a_leak(what, level, is_leak):
    samples = [dict.fromkeys(MAX_GROWTH, 1) | {what: round(level(second) * MAX_GROWTH[what])} for second in range(100)]
    faults = list(watchdog.service_faults(Board(), 0, samples))
    assert [fault.split()[-1] for fault in faults] == [what] * is_leak


@pytest.fixture
def boards(tmp_path):
    return Boards(tmp_path, ["writer", "reader"])


def test_an_item_that_a_reader_skips_is_reported_although_later_ones_arrive(boards):
    deliveries = watchdog.Deliveries(boards, ["reader"])
    for second in range(1, STALL_S + 4):
        boards.writer("writer.0").count = second
        if second != 3:
            boards.tick_off("reader", "writer.0", second)
        assert deliveries.check(second) == []
    assert deliveries.check(STALL_S + 4) == [
        f"after {STALL_S} s, the acknowledged item 3 of writer.0 has not reached reader"
    ]


def test_a_reader_that_lags_is_no_fault_but_a_log_that_stands_still_is(boards):
    deliveries = watchdog.Deliveries(boards, ["reader"])
    for second in range(1, 50):
        boards.writer("writer.0").count = second + 5
        boards.tick_off("reader", "writer.0", second)
        assert deliveries.check(second) == []
    for number in range(50, 55):
        boards.tick_off("reader", "writer.0", number)
    assert deliveries.check(50) == []
    assert deliveries.check(51 + STALL_S) == [f"nothing has been acknowledged for {STALL_S} s"]
