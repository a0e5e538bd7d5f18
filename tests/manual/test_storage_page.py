"""The programs of ``docs/storage.md``, with sets in their state, and each run in a new process."""

import os
import re
import subprocess
import sys

import pytest

import wal
from support.pages import ROOT

WITH_SETS = {
    "value: str": "value: set[str]",
    "dict[str, str]": "dict[str, set[str]]",
    '"blue"': 'set("cornflower blue")',
    '"large"': 'set("extra large")',
    '"red"': 'set("burgundy red")',
    ", text)": ", text, default=list)",
}


def programs():
    page = (ROOT / "docs/storage.md").read_text("utf-8")
    for old, new in WITH_SETS.items():
        assert old in page
        page = page.replace(old, new)
    small, large, streamed = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    classes = small.partition("registry =")[0]
    return [small, classes + large + "storage.close()\n", classes + large + streamed]


def run(program, directory, hash_seed):
    """Return the state at the end of a program. The seed decides the order of its sets."""
    code = program + "print({key: sorted(value) for key, value in state.values.items()})"
    environment = os.environ | {"PYTHONHASHSEED": str(hash_seed)}
    command = [sys.executable, "-W", "error", "-c", code]
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.slow
def test_an_idle_restart_skips_the_snapshot(tmp_path):
    for index, program in enumerate(programs(), 1):
        state = run(program, tmp_path, hash_seed=1)
        idle = program + f"assert (storage.last_index, recovered.snapshot.index) == ({index}, {index})\n"
        assert run(idle, tmp_path, hash_seed=2) == state


@pytest.mark.slow
def test_a_restart_that_only_replays_takes_the_snapshot_that_a_crash_prevented(tmp_path):
    small, large, _ = programs()
    for index, program in enumerate([small, large], 1):
        state = run(
            program.partition("if state.index > storage.snapshot_index:")[0] + "storage.close()\n",
            tmp_path,
            hash_seed=1,
        )
        assert index not in wal.Snapshotter(tmp_path / "settings").indexes()
        assert run(program, tmp_path, hash_seed=2) == state
        assert wal.Snapshotter(tmp_path / "settings").indexes()[0] == index
