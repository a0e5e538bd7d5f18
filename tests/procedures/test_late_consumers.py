"""The steps of "Retention" in logs.md and "Delivering to several systems" in recipes.md, if a destination is late."""

import pytest

import wal
from support.pages import printed

pytestmark = pytest.mark.posix("opening a directory, and deleting an open file")

NAMES = "database", "warehouse"
KEEP = wal.Keep(consumed=True, bytes=10**6)
ORDERS = 4


def set_up(path, names):
    wal.open(path, keep=KEEP).close()
    for name in names:
        exec(printed("docs/logs.md", "name).close()"), {"wal": wal, "path": path, "name": name})


def deliver(path, name, delivered):
    with wal.consumer(path, name) as orders:
        while batch := orders.poll(timeout_s=0):
            delivered.update(index for index, _ in batch)
            orders.commit(batch[-1][0])


def stops_that_lose_orders(place, created_first):
    """Stop the setup, the producer or the database's consumer, and continue. The warehouse starts only at the end."""
    progress = {"is_set_up": False, "database": set()}

    def steps(progress):
        if not progress["is_set_up"]:
            set_up(place.path, created_first)
            progress["is_set_up"] = True
        while True:
            deliver(place.path, "database", progress["database"])
            with wal.open(place.path, keep=KEEP) as log:  # opening runs retention
                if log.last_index == ORDERS:
                    break
                log.extend([bytes(40_000)] * 2)
        deliver(place.path, "database", progress["database"])  # opening may have recovered an unacknowledged save

    def observe():
        return {**progress, "database": set(progress["database"])}

    wrong = 0
    for stopped in place.stops(lambda: None, lambda: steps(progress), observe):
        steps(continued := {**stopped, "database": set(stopped["database"])})
        deliver(place.path, "warehouse", warehouse := set())
        wrong += not continued["database"] == warehouse == set(range(1, ORDERS + 1))
    return wrong


@pytest.mark.slow(everywhere=True, in_memory=True)
def test_consumers_that_are_created_first_get_every_order(place):
    assert stops_that_lose_orders(place, created_first=NAMES) == 0


@pytest.mark.slow(everywhere=True, in_memory=True)
def test_a_consumer_that_is_created_late_misses_orders(place):
    assert stops_that_lose_orders(place, created_first=[]) > 0
