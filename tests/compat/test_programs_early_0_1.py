"""The README, guides and examples of early 0.1 run unchanged."""

import logging
import re
import runpy
import subprocess
import sys
from pathlib import Path
from types import ModuleType

import pytest

import wal
from compat.released import allow_deprecated
from support.histories import OPAQUE, Opaque

pytestmark = [allow_deprecated, pytest.mark.usefixtures("samples"), pytest.mark.slow(everywhere=True)]


@pytest.fixture
def run_document(samples, monkeypatch):
    module = ModuleType("document")
    monkeypatch.setitem(sys.modules, "document", module)
    monkeypatch.setattr(logging.getLogger("wal"), "handlers", [])

    def run(name, **names):
        blocks = re.findall(r"^```python\n(.*?)^```", Path(name).read_text("utf-8"), re.MULTILINE | re.DOTALL)
        assert blocks
        vars(module).update(names)
        monkeypatch.chdir("docs")  # away from the sample logs
        for block in blocks:
            exec(compile(block, name, "exec"), vars(module))

    return run


@pytest.mark.slow(everywhere=True)
def test_readme(run_document, capsys):
    run_document("README.md")
    assert "run 2: 200 before, 300 now\n1000\n" in capsys.readouterr().out


@pytest.mark.parametrize(
    "guide", ["storage", "followers", "concurrency", "records", "recovery", "operations", "testing"]
)
def test_guide(guide, run_document):
    """The guides make their own assertions."""
    run_document(f"docs/{guide}.md")


def test_cluster_guide(run_document, etcd):
    guide = Path("docs/cluster.md")  # asserts the wording of a message, which is not public
    guide.write_bytes(guide.read_bytes().replace(b'"has taken it over"', b'"orders"'))
    run_document("docs/cluster.md", endpoints=etcd.endpoints)


@pytest.mark.slow(everywhere=True)
def test_kvstore(capsys):
    assert runpy.run_path("examples/kvstore.py")["main"](kills=1) == 0
    assert "bytes cut" in capsys.readouterr().out


def test_ledger(capsys):
    main = runpy.run_path("examples/ledger.py")["main"]
    assert main("ledger", "250") == main("ledger", "100") == 0
    assert "350 transfers; the sum is 0" in capsys.readouterr().out


def test_ledger_on_etcd(etcd):
    ledger, url = runpy.run_path("examples/ledger.py")["Ledger"], f"etcd://{etcd.endpoints[0]}/old-ledger"
    with ledger(url, snapshot_every=3) as first:
        for _ in range(10):
            first.transfer("ada", "bob", 5)
        with ledger(url) as second:
            assert (second.transfers, second.balances) == (10, {"ada": -50, "bob": 50})
        with pytest.raises(wal.FencedError):
            first.transfer("ada", "bob", 1)


@pytest.mark.slow(everywhere=True)
def test_current_restore_flags_do_not_select_the_deprecated_parser(tmp_path):
    (tmp_path / "merged").mkdir()
    command = [sys.executable, "-m", "wal", "restore", tmp_path, tmp_path / "new", "--to-index", "1"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 2
    assert "file://" in done.stderr


@pytest.mark.slow(everywhere=True)
def test_restore_from_a_directory_needs_no_record_classes(tmp_path):
    with wal.WAL.create(tmp_path / "log", registry=OPAQUE) as log:
        log.save(None, [Opaque(1, b"one"), Opaque(2, b"two")])
    wal.Replicator(tmp_path / "log", (tmp_path / "replica").as_uri()).close()
    command = [sys.executable, "-m", "wal", "restore", tmp_path / "replica", tmp_path / "new"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert (done.returncode, "file://" in done.stderr) == (0, True)
    assert re.search(r"last index +2\n", done.stdout)
