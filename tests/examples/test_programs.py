"""Programs in ``examples/`` that test themselves."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import kvstore
import pytest

import wal

EXAMPLES = Path(__file__).parents[2] / "examples"


@pytest.mark.parametrize(
    ("program", "messages"),
    [
        ("etcd_cluster", r"etcd://.*/demo: .* (has taken over|is opening) the log\n"),
        ("kvstore", r"(.*: truncated at byte .*\n)*"),
    ],
)
@pytest.mark.slow
def test_a_program_runs(program: str, messages: str, tmp_path: Path) -> None:
    """It ends without other messages than these, and leaves no files."""
    if program == "etcd_cluster" and shutil.which("etcd") is None:
        pytest.skip("etcd is missing (on Debian: apt-get install etcd-server)")
    if program == "etcd_cluster":
        pytest.importorskip("grpc")
    command = [sys.executable, "-W", "error", str(EXAMPLES / f"{program}.py")]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)

    assert done.returncode == 0
    assert re.fullmatch(messages, done.stderr)
    assert done.stdout
    assert list(tmp_path.iterdir()) == []


def test_the_key_value_store_recovers_from_a_snapshot_after_purging(path):
    with closing(kvstore.Store(path)) as store:
        for number in range(1, 171):
            store.update(kvstore.transaction(number))
    with closing(kvstore.Store(path)) as recovered:
        assert (recovered.values, recovered.transactions) == (store.values, 170)
        assert recovered.recovered_from == "snapshot  1500 and 200 later entries"
    assert wal.Snapshotter(path).indexes() == [1500, 1000]
    assert not list(path.glob("0000000000000000-*.wal"))
