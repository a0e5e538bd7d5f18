"""
Run the library on simulated stores, and report broken promises. Start it in ``tests/``::

    python -m simulator --runs 5000                  # seeds 0 to 4,999
    python -m simulator --first 5000 --runs 1000 --workload consumers --store bucket
    python -m simulator --seed 1234                  # replay one run, and print every request

The exit status is 1 if there is a violation. ``promises.py`` lists their kinds.
"""

import argparse
import sys
from collections import Counter, defaultdict

from simulator.refusals import REFUSALS
from simulator.run import WORKLOADS, simulate
from simulator.safeguards import SAFEGUARDS
from simulator.server import STORES


def replay(seed, choices):
    outcome = simulate(seed, **choices, is_traced=True)
    print(*outcome.trace, outcome, sep="\n")
    return bool(outcome.violation)


def explore(seeds, choices):
    """Print the shortest run with each kind of violation, and return whether there are any."""
    runs, steps, failed = Counter(), 0, defaultdict(list)
    for seed in seeds:
        outcome = simulate(seed, **choices)
        runs[outcome.workload] += 1
        steps += outcome.steps
        if outcome.violation:
            failed[outcome.workload, outcome.violation[0]].append(outcome)
    for outcomes in failed.values():
        print(f"{len(outcomes)} times", min(outcomes, key=lambda outcome: outcome.steps))
    shares = ", ".join(f"{count:,} {name}" for name, count in runs.most_common())
    print(f"{sum(map(len, failed.values()))} violations in {len(seeds):,} runs ({shares}) of {steps:,} steps")
    return bool(failed)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--runs", type=int, default=1000, help="how many seeds to try")
    parser.add_argument("--seed", type=int, help="replay this seed with a trace")
    parser.add_argument("--workload", choices=WORKLOADS, help="by default, each seed picks one")
    parser.add_argument("--store", choices=STORES, help="by default, each seed picks one")
    parser.add_argument("--schedule", type=int, default=0, help="keep each seed's setup, but play it differently")
    parser.add_argument("--without", choices=SAFEGUARDS, help="take a safeguard out of the library")
    parser.add_argument(
        "--refuse", choices=REFUSALS, default="harmless", help="which requests for floors may be refused"
    )
    options = parser.parse_args()
    choices = {name: getattr(options, name) for name in ("workload", "store", "schedule", "without", "refuse")}
    if options.seed is not None:
        return replay(options.seed, choices)
    return explore(range(options.first, options.first + options.runs), choices)


if __name__ == "__main__":
    sys.exit(main())
