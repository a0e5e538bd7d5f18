"""``examples/anywhere.py``: an ordinary application runs at every place, and survives there."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from support.servers import HOST

PROGRAM = Path(__file__).parents[2] / "examples" / "anywhere.py"


@pytest.fixture(params=["directory", "s3", "cluster", "postgres"])
def place(request: pytest.FixtureRequest, memory: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """What the program gets on its command line."""
    if request.param == "directory":
        return str(memory / "shop")
    server: Any = request.getfixturevalue(request.param)
    if request.param == "cluster":
        return f"etcd://{','.join(server.endpoints)}/shop"
    if request.param == "postgres":
        return f"{server.url}?log=shop"
    for name, value in {
        "ENDPOINT_URL": f"http://{HOST}:{server.port}",
        "ACCESS_KEY_ID": "key",
        "SECRET_ACCESS_KEY": "secret",
        "REGION": "us-east-1",
    }.items():
        monkeypatch.setenv(f"AWS_{name}", value)
    return "s3://bucket/shop"


@pytest.mark.slow(everywhere=True)
def test_a_killed_shop_ships_every_order(place: str) -> None:
    command = [sys.executable, "-W", "error", str(PROGRAM), place]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment, text=True) as shop:
        assert shop.stdout
        output = [shop.stdout.readline() for _ in range(110)]
        shop.kill()
        output += shop.stdout
    sold = {line.removeprefix("sold order ") for line in output[:100] if line.startswith("sold order ")}
    assert len(sold) == 100
    assert {line.removeprefix("shipped order ") for line in output[100:110]} <= sold

    again = subprocess.run(command, capture_output=True, env=environment, text=True)
    assert again.returncode == 0, again.stderr
    assert "sold" not in again.stdout
    assert again.stdout.endswith("\n100 orders were shipped\n")
