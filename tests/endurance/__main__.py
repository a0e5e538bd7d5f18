"""
Run services in child processes, disturb them, and watch for faults that take minutes to show. It needs Linux.

    make endurance DURATION=600 SEED=7 OPTIONS='--only queue-store'

The first fault ends the run with the exit status 1, and prints the stacks of its group.
"""

import argparse
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from endurance.groups import FLAVORS, Group
from endurance.rounds import CYCLE_S
from endurance.services import KINDS
from endurance.watchdog import MAX_GROWTH, TICK_S
from support.directories import in_memory

GROUPS = [(kind, place) for kind in KINDS for place in ("directory", "store")]


def watch(groups, seconds):
    """Run the groups until all have exited or one has faults. Return that group and its faults."""
    start = inspected = time.monotonic()
    for group in groups:
        group.start()
    while running := [group for group in groups if group.running]:
        time.sleep(TICK_S)
        elapsed_s = time.monotonic() - start
        for group in running:
            group.tick()
            group.disturb(are_all_mortal=elapsed_s > seconds * 2 / 3)
        if time.monotonic() > inspected + 1:
            inspected = time.monotonic()
            for group in running:
                if faults := group.inspect():
                    return group, faults
                if elapsed_s > seconds:
                    group.wind_down()
    return None, []


def print_counts(groups, elapsed_s):
    counts, growth = Counter(), Counter()
    for group in groups:
        counts += group.counts + group.boards.counts()
        counts["late wake-ups"] += sum(board.late_wakeups for board in group.boards.of.values())
        growth |= group.growth

    def listing(*names):
        return ", ".join(f"{counts[name]:,} {name}" for name in names)

    items = {group.name: sum(group.boards.acknowledged().values()) for group in groups}
    services = sum(len(group.processes) for group in groups)
    print(f"{services} services on {len(groups)} logs, using {sum(os.times()[:4]) / elapsed_s:.1f} cores")
    slowest = min(items, key=items.get)
    print(f"acknowledged: {sum(items.values()):,} items; the fewest, {items[slowest]:,}, in {slowest}")
    print(f"watched: {listing('calls', 'timeouts', 'late wake-ups')}")
    print(f"rounds: {listing(*FLAVORS)}")
    print(f"disturbances: {listing('signals', 'stops', 'kills', 'cancellations', 'forks')}")
    print("most growth:", ", ".join(f"{growth[what]:,} of {limit:,} {what}" for what, limit in MAX_GROWTH.items()))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=180, help="steady growth can show from about 90 on")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="fixes the roles, but not the timing")
    parser.add_argument("--only", default="", help="a part of the names of the groups, such as `queue` or `store`")
    options = parser.parse_args()
    if not (chosen := [(kind, place) for kind, place in GROUPS if options.only in f"{kind}-{place}"]):
        parser.error(f"--only matches none of {', '.join(map('-'.join, GROUPS))}")
    if sys.platform != "linux":
        parser.error("this needs Linux")

    print(
        f"Running for {options.seconds:.0f} s on Python {sys.version.split()[0]}, with seed {options.seed}", flush=True
    )
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    start, groups = time.monotonic(), []
    with tempfile.TemporaryDirectory(prefix="wal-") as on_disk, in_memory() as shared:
        try:
            for number, (kind, place) in enumerate(chosen):
                groups.append(Group(kind, place, number * CYCLE_S / len(chosen), options.seed, Path(on_disk), shared))
            failed, faults = watch(groups, options.seconds)
            elapsed_s = time.monotonic() - start
            if faults:
                failed.print_stacks()
                failed.end()
                kept = shutil.copytree(failed.home, tempfile.mkdtemp(prefix="wal-endurance-"), dirs_exist_ok=True)
        finally:
            for group in groups:
                group.end()
    print_counts(groups, elapsed_s)
    for fault in faults:
        print(f"FAULT in {failed.name}: {fault}")
    verdict = f"FAILED, with the log kept in {kept}," if faults else "Passed"
    print(f"{verdict} after {elapsed_s:.0f} s, with seed {options.seed}")
    return bool(faults)


if __name__ == "__main__":
    sys.exit(main())
