"""
What ``sync=False`` costs in a value log: the CPU time of an append beside that of another checkout, and ``Log.sync``.

    python -m benchmarks.unsynced CHECKOUT [--directory DIRECTORY]

Each checkout runs in its own process, and the two take turns. Every figure is a median of the rounds.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

import wal

VALUE = bytes(100)
APPENDS, ROUNDS, SYNCS = 5000, 201, 501
WORKLOADS = "one writer", "two writers in turns"


def serve(directory):
    """For each workload that is named on the input, print the CPU time of one append."""
    with ExitStack() as stack:
        top = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=directory)))
        keep = wal.Keep(bytes=100_000_000)
        writers = {
            name: [stack.enter_context(wal.open(top / name, sync=False, keep=keep)) for _ in range(count)]
            for count, name in enumerate(WORKLOADS, 1)
        }
        for line in sys.stdin:
            turns = writers[line.strip()]
            turns = turns * (APPENDS // len(turns))
            started = time.process_time()
            for log in turns:
                log.append(VALUE)
            print((time.process_time() - started) / APPENDS, flush=True)


def compare_appends(checkout, directory):
    with ExitStack() as stack:
        servers = []
        for top in checkout, Path(__file__).parents[2]:
            command = [sys.executable, __file__, str(top), "--serve", "--directory", directory]
            environment = os.environ | {"PYTHONPATH": str(top / "src")}
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "encoding": "utf-8"}
            servers.append(stack.enter_context(subprocess.Popen(command, env=environment, **pipes)))
        for name in WORKLOADS:
            times = {server: [] for server in servers}
            for number in range(1 + ROUNDS):
                for server in servers[:: 1 if number % 2 else -1]:
                    print(name, file=server.stdin, flush=True)
                    times[server].append(float(server.stdout.readline()))
            other, this = (each[1:] for each in times.values())  # without the warm-up
            ratio = median(new / old for old, new in zip(other, this, strict=True))
            print(f"append, {name}: {median(other) * 1e6:.2f} -> {median(this) * 1e6:.2f} µs, {ratio:.3f} times")


def measure_syncs(directory):
    def timed(call, *arguments):
        started = time.perf_counter()
        call(*arguments)
        return time.perf_counter() - started

    def sync_after(appends):
        for _ in range(appends):
            log.append(VALUE)
        return timed(log.sync)

    with (
        tempfile.TemporaryDirectory(dir=directory) as top,
        wal.open(Path(top, "unsynced"), sync=False) as log,
        wal.open(Path(top, "durable")) as durable,
    ):
        calls = {
            "sync with nothing to do": lambda: sync_after(0),
            "sync after 1 append": lambda: sync_after(1),
            "sync after 1,000 appends": lambda: sync_after(1000),
            "a durable append": lambda: timed(durable.append, VALUE),
        }
        rounds = [[call() for call in calls.values()] for _ in range(SYNCS)]
    for name, times in zip(calls, zip(*rounds, strict=True), strict=True):
        print(f"{name}: {median(times) * 1e6:.0f} µs")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("checkout", type=Path)
    parser.add_argument("--directory", default=tempfile.gettempdir())
    parser.add_argument("--serve", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve:
        serve(options.directory)
    else:
        compare_appends(options.checkout, options.directory)
        measure_syncs(options.directory)
