"""Servers that are killed, paused, and cut off from each other while a storage is written."""

from __future__ import annotations

import os
import random
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from remote.work import Work
from support.servers import Etcd
from wal._disk.system import is_root


@pytest.mark.proof
@pytest.mark.parametrize("kind", ["etcd", "postgres", "s3"])
def test_saves_survive_a_killed_server(
    kind: str, request: pytest.FixtureRequest, effort: Callable[..., int], count: Callable[..., None]
) -> None:
    if kind == "s3" and not effort(quick=0, full=1, deep=1):
        pytest.skip("this server needs half a minute to start again; run this with --effort full")
    server: Any = request.getfixturevalue(kind)
    with Work(lambda: server.store("killed")) as work:
        for _ in range(effort(quick=1, full=20, deep=500)):
            work.wait_for(random.randrange(10, 200))
            server.kill()
            time.sleep(random.random() * 0.2)
            server.start()
        work.wait_for(10)
    work.check(server.store("killed"))
    count(saves_next_to_killed_servers=len(work.acknowledged))


@pytest.mark.proof
def test_saves_survive_killed_and_paused_leaders(
    cluster: Etcd, effort: Callable[..., int], count: Callable[..., None]
) -> None:
    with Work(lambda: cluster.store("log", request_timeout_s=1.0)) as work:
        for _ in range(effort(quick=1, full=10, deep=500)):
            work.wait_for(random.randrange(10, 200))
            killed = cluster.members[cluster.leader()]
            killed.kill()
            work.wait_for(50)  # the other two have a majority
            killed.start()
            paused = cluster.members[cluster.leader()]
            paused.pause()
            work.wait_for(50)
            paused.resume()
        assert work.opened == 1
    work.check(cluster.store("log"))
    count(saves_next_to_killed_leaders=len(work.acknowledged))


@pytest.mark.proof
def test_a_minority_acknowledges_nothing(
    tmp_path: Path, effort: Callable[..., int], count: Callable[..., None]
) -> None:
    """Members are cut off from each other, and from the storage. See ``partitions``."""
    rounds = effort(quick=0, full=6, deep=100)
    own_network = ["unshare", "--net", "--pid", "--fork", "--kill-child"]
    if not rounds:
        pytest.skip("this takes long; run it with --effort full")
    if Etcd.missing or not is_root() or not shutil.which("ip") or not shutil.which("unshare"):
        pytest.skip("this needs etcd, root, ip, and unshare (on Debian: etcd-server, iproute2, util-linux)")
    if subprocess.run([*own_network, "ip", "link", "add", "probe", "type", "veth"], check=False).returncode:
        pytest.skip("this kernel has no network namespaces")
    subprocess.run(
        [*own_network, sys.executable, "-m", "remote.partitions", tmp_path / "etcd", str(rounds)],
        env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
        check=True,
    )
    count(times_the_network_was_cut=2 * rounds)
