"""Every order of events of the protocol, for a few owners."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from remote.model import BROKEN_RULES, Model, search

SMALLEST = {
    "other-bytes": ((2, 1), (1, 1)),
    "not-compared-with-fences": ((0, 1, 0), (1, 0, 0)),
    "called-damage": ((0, 1, 0), (1, 0, 0)),
    "not-after": ((1, 1), (0, 0)),
}
"""How many saves and snapshots each owner needs to make, where one save and one snapshot are not enough."""


@pytest.mark.proof
def test_no_order_of_events_loses_a_save(effort: Callable[..., int], count: Callable[..., None]) -> None:
    sizes = [((2, 1), (1, 1)), ((1, 1, 0), (1, 0, 0)), ((1, 1, 1), (1, 1, 0)), ((2, 1, 1), (1, 1, 0))]
    for saves, snapshots in sizes[: effort(quick=1, full=3, deep=4)]:
        states, steps = search(Model(saves, snapshots), most_states=10_000_000)
        assert not steps, "\n".join(steps)
        count(states_of_the_remote_protocol=states)


@pytest.mark.slow
def test_a_store_that_goes_back_in_time_leaves_no_gap() -> None:
    for saves in [(1, 1), (2, 1)]:
        _, steps = search(Model(saves, (0, 0), losses=1), most_states=10_000_000)
        assert not steps, "\n".join(steps)


@pytest.mark.slow
def test_each_rule_is_needed() -> None:
    for rule, reason in BROKEN_RULES.items():
        sizes = SMALLEST.get(rule, ((1, 1), (1, 0)))
        _, steps = search(Model(*sizes, rule, losses=rule == "not-after"), most_states=100_000)
        assert steps, f"no order of events loses a save although {reason}"
