"""
Refuse a single request for floors, as a store does when a token expires, and answer the next ones.

The library survives the ``harmless`` refusals, which every run may have. It takes the others to mean that the store has
no floors, and continues without their protection. ``--refuse`` shows which promises can then break.
"""

from itertools import count

import wal

OWNERS = "owner", "next owner"

REFUSALS = {
    "harmless": (OWNERS, ("numbers", "delete")),
    "reader-listings": (("reader", "consumer", "next consumer"), ("numbers",)),
    "creations": (OWNERS, ("create",)),
}
"""For each kind, the roles that are refused, and the methods of ``Series``."""


class PassingRefusalError(wal.StoreRefusedError):
    """Unlike other refusals, this one is no false alarm if it reaches the caller."""


def with_refusals(open_store, scheduler, kind):
    """Wrap a function that opens the store. Some of its connections then refuse one request for floors."""
    roles, methods = REFUSALS[kind]
    random = scheduler.random
    chance = random.choice([0, 0, 0.7])

    def open_refusing_store():
        store = open_store()
        if scheduler.role in roles and random.random() < chance:
            refuse_once(store, methods, random.choice([1, 2, 2, 2, 3, 4, 6]), scheduler)
        return store

    return open_refusing_store


def refuse_once(store, methods, position, scheduler):
    """Count the store's calls of these methods for floors, and refuse the call at a position."""
    open_series, positions = store.series, count(1)

    def refusing(request):
        def call(*arguments):
            if next(positions) == position:
                scheduler.note("%s floor: REFUSED", request.__name__)
                raise PassingRefusalError("the token has expired")
            return request(*arguments)

        return call

    def series(name):
        found = open_series(name)
        if name == "floor":
            for method in methods:
                setattr(found, method, refusing(getattr(found, method)))
        return found

    store.series = series
