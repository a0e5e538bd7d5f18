"""
A pytest plugin for tests that need one platform's facilities. Each marker takes the facility as its reason.

It is loaded with ``-p``, because ``--as-macos`` must take effect before ``conftest.py`` imports ``wal``.
"""

import os
import runpy
import sys
from pathlib import Path

import pytest

MARKERS = {
    "posix": "needs a POSIX facility, such as fork, signals or file modes",
    "linux": "needs a Linux facility, such as /proc, inotify, OFD locks or mounts",
    "windows": "needs a Windows facility, such as share modes",
}


def pytest_addoption(parser):
    parser.addoption(
        "--as-macos",
        action="store_true",
        help="on Linux, use the macOS platform module (no /proc, inotify or OFD locks), also in subprocesses",
    )


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(args):
    if "--as-macos" in args:
        directory = Path(__file__).with_name("as_macos")
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [str(directory), os.environ.get("PYTHONPATH")]))
        runpy.run_path(str(directory / "sitecustomize.py"))


def pytest_configure(config):
    for name, meaning in MARKERS.items():
        config.addinivalue_line("markers", f"{name}(reason): {meaning}")


def pytest_collection_modifyitems(config, items):
    available = {
        "posix": os.name == "posix",
        "linux": sys.platform == "linux" and not config.getoption("--as-macos"),
        "windows": os.name == "nt",
    }
    for item in items:
        for name, is_available in available.items():
            for marker in item.iter_markers(name):
                if len(marker.args) != 1:
                    raise pytest.UsageError(f"{item.nodeid}: the marker {name} needs a reason")
                if not is_available:
                    item.add_marker(pytest.mark.skip(reason=f"{name} only: {marker.args[0]}"))
