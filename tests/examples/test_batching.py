"""``examples/batching.py``."""

import runpy
import sys
from pathlib import Path

import wal

EXAMPLE = Path(__file__).parents[2] / "examples" / "batching.py"


def test_threads_and_tasks_each_save_every_view(memory, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["batching.py", str(memory)])
    example = runpy.run_path(str(EXAMPLE), run_name="__main__")

    assert capsys.readouterr().out == "threads saved entries 1 to 1000\ntasks saved entries 1001 to 2000\n"
    saved = wal.WALReader(memory, registry=example["REGISTRY"]).read_all().entries
    assert sorted(view.page for view in saved) == sorted(view.page for view in example["views"] * 2)
