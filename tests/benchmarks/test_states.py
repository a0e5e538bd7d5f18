"""The benchmark of large states still runs."""

import asyncio
from pathlib import Path

import pytest

from benchmarks import states

pytestmark = [pytest.mark.slow, pytest.mark.posix("peak memory comes from getrusage")]


def test_a_row_has_every_figure(memory, capsys, monkeypatch):
    monkeypatch.setattr(states, "rounds_for", lambda size: 1)
    options = ["--sizes", "1000", "--classes", "dataclass", "--apis", "blocking", "--snapshot-every", "250"]
    states.main([*options, "--directory", str(memory.parent), "--against", str(Path(__file__).parents[2])])
    cells = capsys.readouterr().out.splitlines()[2].strip("| ").split(" | ")
    assert cells[:3] == ["dataclass", "blocking", "1,000"]
    assert len([float(cell) for cell in cells[3:] if cell]) == 12  # a small state has no figure for memory


def test_a_pydantic_state_is_measured_in_asyncio(memory):
    row = asyncio.run(states.measure(memory, 10, "pydantic", "asyncio", {"snapshot_every": 100}))
    assert row.pop("memory") is None
    assert min(row.values()) > 0
