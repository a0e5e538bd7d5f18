"""``examples/batching.py``."""

import runpy
import sys
from contextlib import closing
from pathlib import Path

import wal

EXAMPLE = Path(__file__).parents[2] / "examples" / "batching.py"


def test_every_view_is_counted_once_across_snapshots_and_restarts(memory, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["batching.py", str(memory)])
    example = runpy.run_path(str(EXAMPLE), run_name="__main__")

    assert capsys.readouterr().out.splitlines() == [
        "started with []",
        "stopped with [('/', 800), ('/cart', 400)]",
        "started with [('/', 800), ('/cart', 400)]",
        "stopped with [('/', 1600), ('/cart', 800)]",
    ]
    assert wal.Snapshotter(memory).load().index >= 2000
    with closing(example["ViewCounter"](str(memory))) as counter:
        assert counter.counts() == example["Counts"](2400, {"/": 1600, "/cart": 800})
