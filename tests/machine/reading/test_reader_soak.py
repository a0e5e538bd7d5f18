"""A reader needs no more memory or descriptors as it follows more events."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from support.shop_kinds import both_kinds, open_owner
from support.shops import place

pytestmark = [pytest.mark.proof, pytest.mark.posix("/dev/fd lists the descriptors")]

PEEKS_PER_SNAPSHOT = 10
MAX_GROWTH_BYTES = 10_000
"""The tables of a few dicts grow by some KB before they settle."""

READER = """
import gc, json, sys, tracemalloc
from support.shop_kinds import count_orders, open_reader
from support.soak import count_descriptors, memory_in_use

sys.intern = str  # pathlib interns names, and that table grows in large steps
open_reader(*sys.argv[1:]).close()  # this imports what a reader needs
gc.collect()
gc.freeze()  # so that collecting is quick
tracemalloc.start()
with open_reader(*sys.argv[1:]) as reader:
    for _ in sys.stdin:
        print(json.dumps([reader.peek(count_orders), memory_in_use(), count_descriptors()]), flush=True)
"""
"""Memory and descriptors are counted for a whole process, so the reader has its own."""


def follow(location, kind, peeks, events_per_peek):
    """Yield the memory and the descriptors of a reader after each ``peek``."""
    command = [sys.executable, "-W", "error", "-c", READER, location, kind]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    snapshot_every = events_per_peek * PEEKS_PER_SNAPSHOT
    with (
        open_owner(location, kind, keep_events=False, snapshot_every=snapshot_every) as owner,
        subprocess.Popen(command, cwd=Path(__file__).parents[2], **pipes) as reader,
    ):
        for _ in range(peeks):
            owner.transact(place, *[1] * events_per_peek)
            print(file=reader.stdin, flush=True)
            orders, memory, descriptors = json.loads(reader.stdout.readline())
            assert orders == owner.state.orders
            yield memory, descriptors


@both_kinds
@pytest.mark.parametrize("is_store", [False, True], ids=["directory", "store"])
def test_memory_and_descriptors_do_not_grow_with_the_events(memory, effort, count, kind, is_store):
    peeks, events_per_peek = effort(quick=100, full=2000, deep=20_000), effort(quick=20, full=500, deep=500)
    location = (memory / "shop").as_uri() if is_store else str(memory / "shop")
    used_bytes, descriptors = zip(*follow(location, kind, peeks, events_per_peek), strict=True)

    young = peeks // 4
    print(f"bytes at each tenth: {used_bytes[:: peeks // 10]}, at most {max(used_bytes)}; files: {set(descriptors)}")
    assert max(used_bytes[young:]) <= max(used_bytes[:young]) + MAX_GROWTH_BYTES
    assert max(descriptors[young:]) <= max(descriptors[:young])
    count(events_followed_by_readers=peeks * events_per_peek)
