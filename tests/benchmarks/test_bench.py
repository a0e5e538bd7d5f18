"""The benchmark runs, and compares with another checkout."""

import subprocess
import sys
from pathlib import Path

import pytest

BENCH = Path(__file__).with_name("bench.py")


@pytest.mark.linux("the baseline is pwrite and fdatasync")
@pytest.mark.slow
def test_the_benchmark_prints_figures_and_their_ratios(tmp_path):
    options = ["--only=save 100 Entry", "--rounds=1", f"--directory={tmp_path}", f"--against={BENCH.parents[2]}"]
    command = [sys.executable, BENCH, *options, "--subjects", "WAL", "sqlite3"]
    done = subprocess.run(command, capture_output=True, text=True, check=True)

    lines = [line.strip("| ").replace(",", "").split(" | ") for line in done.stdout.splitlines() if line]
    head, _, figures, ratio_head, _, ratios = lines
    assert head == ["workload", "unit", "WAL", "sqlite3", "other WAL"]
    assert ratio_head == ["workload", "speed of", "/ sqlite3", "/ other checkout"]
    ours, *theirs = map(float, figures[2:])
    assert list(map(float, ratios[2:])) == pytest.approx([figure / ours for figure in theirs], rel=0.1, abs=0.01)
