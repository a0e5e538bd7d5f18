"""The rules for several appending processes hold in every order of events, and each of them is needed."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from values.model import RULES, Model


@pytest.mark.proof
def test_the_rules_hold(effort: Callable[..., int], count: Callable[..., None]) -> None:
    """No order of events loses an acknowledged value, or leaves a log that looks damaged."""
    more = effort(quick=0, full=1, deep=1)
    for events in (
        {"kills": 1, "cuts": 1, "rotations": 1, "fails": more, "deletions": more},
        {"kills": 1, "cuts": more, "rotations": 1, "trims": 1},
        {"kills": 1, "fails": 1, "deletions": 1, "appends": 1 + more},
        {"cuts": 1, "fails": 1, "appends": 1 + more},
    ):
        states, failure, trace = Model().search(**events)
        assert not failure, f"{failure}: {'; '.join(trace)}"
        assert states > 1000
        count(states_of_shared_logs=states)


@pytest.mark.slow
@pytest.mark.parametrize("rule", RULES)
def test_each_rule_is_needed(rule: str) -> None:
    """Without it, the search finds a failure."""
    searches = ({"fails": 1, "deletions": 1}, {"kills": 1, "cuts": 1}, {"kills": 1, "rotations": 1, "trims": 1})
    assert any(Model(rule).search(**events)[1] for events in searches)
