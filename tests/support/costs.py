"""Measure a call by counting, which does not depend on the load of the machine."""

import os
import sys
import tracemalloc
from collections import Counter
from pathlib import Path

import pytest

import wal
from support.logs import open_descriptors
from wal._disk.files import File
from wal._remote.stores.directory import DirectorySeries


def measure(call):
    """Count Python calls, bytes read, names listed, requests to ``file://``, and peaks of descriptors and memory."""
    cost, read, listdir = Counter(), File.read, os.listdir

    def counting_read(*arguments):
        data = read(*arguments)
        cost["bytes"] += len(data)
        cost["descriptors"] = max(cost["descriptors"], arguments[0].fd)
        return data

    def counting_listdir(path):
        names = listdir(path)
        cost["names"] += len(names)
        return names

    def count_call(frame, event, _):
        if event == "call":
            cost["calls"] += 1

    def counting_requests(method):
        return lambda *arguments, **options: cost.update(requests=1) or method(*arguments, **options)

    taken = set(open_descriptors())
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(File, "read", counting_read)
        patch.setattr(os, "listdir", counting_listdir)
        patch.setattr("sys.intern", str)  # pathlib interns names, and the table grows by megabytes at a time
        for name in "create", "has", "read", "numbers", "delete":
            patch.setattr(DirectorySeries, name, counting_requests(getattr(DirectorySeries, name)))
        tracemalloc.start()
        sys.setprofile(count_call)
        try:
            call()
            cost["memory"] = tracemalloc.get_traced_memory()[1]
        finally:
            sys.setprofile(None)
            tracemalloc.stop()
    cost["descriptors"] = len(set(range(cost["descriptors"] + 1)) - taken)  # the lowest free number is used first
    return cost


def traced_in_package() -> int:
    """Return how many traced bytes the package holds. The interpreter's table of names can grow by megabytes."""
    ours = tracemalloc.Filter(True, str(Path(wal.__file__).parent / "*"))
    return sum(trace.size for trace in tracemalloc.take_snapshot().filter_traces([ours]).traces)
