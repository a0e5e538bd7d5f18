"""Programs in ``examples/`` that test themselves."""

from __future__ import annotations

import re
import runpy
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import deliver
import httpx
import kvstore
import pytest

import wal
from support.interrupts import interrupted_after
from support.pages import EXAMPLES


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
    command = [sys.executable, "-W", "error", str(EXAMPLES[f"{program}.py"])]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)

    assert done.returncode == 0
    assert re.fullmatch(messages, done.stderr)
    assert done.stdout
    assert list(tmp_path.iterdir()) == []


LOAD = """
import runpy, sys
for name in sys.argv[1:]:
    sys.argv = [name]
    try:
        runpy.run_path(name)
    except SystemExit as exit:
        assert "usage" in str(exit)
"""


@pytest.mark.slow
@pytest.mark.parametrize("folder", sorted({path.parent for path in EXAMPLES.values()}), ids=lambda path: path.name)
def test_an_example_needs_no_file_outside_its_own_folder(folder, tmp_path):
    names = [name for name, path in EXAMPLES.items() if path.parent == folder]
    for name in names:
        shutil.copy(EXAMPLES[name], tmp_path)
    command = [sys.executable, "-E", "-c", LOAD, *names]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


def test_the_key_value_store_recovers_from_a_snapshot_after_purging(path):
    with closing(kvstore.Store(path)) as store:
        for number in range(1, 171):
            store.update(kvstore.transaction(number))
    with closing(kvstore.Store(path)) as recovered:
        assert (recovered.state, recovered.transactions) == (store.state, 170)
        assert recovered.recovered_from == "snapshot  1500 and 200 later entries"
    assert wal.Snapshotter(path).indexes() == [1500, 1000]
    assert not list(path.glob("0000000000000000-*.wal"))


def test_a_snapshot_of_the_key_value_store_does_not_cover_an_entry_that_was_saved_but_not_applied(path, monkeypatch):
    monkeypatch.setattr(kvstore, "SNAPSHOT_EVERY", 2)
    with closing(kvstore.Store(path)) as store:
        store.update({"color": "blue"})
    with closing(kvstore.Store(path)) as store:
        with interrupted_after(store.storage, "save"):
            store.update({"size": "large"})
        store.update({})
    assert wal.Snapshotter(path).indexes() == [1]
    with closing(kvstore.Store(path)) as store:
        assert store.state.values == {"color": "blue", "size": "large"}


@pytest.fixture
def run_example(tmp_path, monkeypatch):
    """Run a command line in this process, in a directory that is empty at first."""
    monkeypatch.chdir(tmp_path)

    def run(command):
        monkeypatch.setattr(sys, "argv", command.split())
        runpy.run_path(str(EXAMPLES[sys.argv[0]]), run_name="__main__")

    return run


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("anywhere.py", "usage"),
        ("batching.py", "usage"),
        ("deliver.py", "usage"),
        ("deliver.py warehouse", "usage"),
        ("deliver.py database", "produce.py"),
        ("ship.py", "usage"),
        ("ship.py URL", "produce.py"),
        ("telemetry.py", "usage"),
        ("telemetry.py URL", "DiskExporter"),
    ],
)
def test_a_program_without_its_argument_or_its_log_says_what_to_do(run_example, tmp_path, command, advice):
    with pytest.raises(SystemExit, match=advice):
        run_example(command)
    assert list(tmp_path.iterdir()) == []


def test_produced_orders_are_delivered_until_the_warehouse_fails(run_example, monkeypatch, capsys):
    def put(url, json):
        return httpx.Response(200 if json["item"] == "lamp" else 503, request=httpx.Request("PUT", url))

    monkeypatch.setattr(httpx, "put", put)
    run_example("produce.py")
    with wal.open("orders", "r", codec=wal.JSON(deliver.Order)) as orders:
        lamp, chair = orders[:]
    for _ in range(2):  # a restart resumes at the order that failed
        with pytest.raises(SystemExit, match=f"Order {chair.key} failed"):
            run_example("deliver.py warehouse URL")
    assert capsys.readouterr().out == f"The logs have 2 orders and 2 events.\ndelivered order {lamp.key}\n"


def test_the_shop_ships_every_order(run_example, capsys):
    run_example("anywhere.py data")
    assert capsys.readouterr().out.endswith("\n100 orders were shipped\n")


def test_produced_events_are_shipped(run_example, monkeypatch):
    monkeypatch.setattr(httpx, "post", lambda url, json: sys.exit(str(json)))
    run_example("produce.py")
    with pytest.raises(SystemExit, match=r"signed up.*logged in"):
        run_example("ship.py URL")
