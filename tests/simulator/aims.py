"""
Which races a run looks for. Uniformly random schedules almost never have one.

A race needs one process that stalls at a certain request, while another gets a lot done. So each run has an *aim*: it
says which actors pause, at which requests, and what they wait for. The lists are choices, of which a run picks one.
"""

from typing import NamedTuple


class Aim(NamedTuple):
    slow_roles: tuple[str, ...]
    pause_chances: dict[str, list[float]]
    """By the kind of request. ``commit`` creates an object outside the log, and at ``value`` a reader has got one."""
    pauses: list[tuple[str, int]]
    """A pause lasts until such an event has happened so often, or until nobody else can run. A run picks two."""
    trim_chances: list[float]
    """How likely an owner is to trim after a save."""


SHORT_PAUSES = [("trims", 1), ("trims", 2), ("trims", 2), ("trims", 3), ("reuses", 1)]
LONG_PAUSES = [("trims", 2), ("trims", 4), ("deletions", 2), ("calls", 20)]
PAUSES_THAT_END_INSIDE_A_TRIM = [("deletions", count) for count in range(2, 9)]
ALL_ROLES = "owner", "next owner", "reader", "consumer", "next consumer"
ALL_REQUESTS = "fence", "create", "commit", "read", "list", "page", "delete"

AIMS = {
    "slow opener": Aim(
        ("next owner", "reader"),
        {"fence": [0.8], "page": [0, 0, 0.1, 0.4], "read": [0, 0, 0.1, 0.3], "value": [0.3]},
        SHORT_PAUSES,
        [1, 1, 0.6],
    ),
    "slow reader": Aim(
        ("reader",), {"read": [0, 0.05, 0.2], "page": [0, 0.1, 0.4], "value": [0.5]}, SHORT_PAUSES, [0.3, 0.5, 1]
    ),
    "slow listing": Aim(("reader",), {"page": [0.15, 0.25]}, PAUSES_THAT_END_INSIDE_A_TRIM, [0.6]),
    "slow owner": Aim(("owner",), {"create": [0.2], "commit": [0.3], "delete": [0, 0.3]}, LONG_PAUSES, [0.3, 1]),
    "slow consumer": Aim(("consumer",), {"commit": [0.3, 0.5], "read": [0, 0.05]}, LONG_PAUSES, [1]),
    "slow next consumer": Aim(("next consumer",), {"commit": [0.5], "page": [0, 0.2]}, LONG_PAUSES, [1]),
    "anything": Aim(
        ALL_ROLES,
        {request: [0, 0.02, 0.2, 0.6] for request in ALL_REQUESTS},
        [("calls", 1), ("calls", 3), ("deletions", 1), *SHORT_PAUSES, *LONG_PAUSES],
        [0.3, 0.6, 1],
    ),
}
