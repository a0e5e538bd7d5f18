"""
JSON records across format 14. Those of 1.3.4 open as they did, and going back to 1.3.4 is right or loud.

These tests run the source of that release, which they take from the git history.
"""

import json
import os
import shutil
import subprocess
import sys

import pytest

from compat import turns
from compat.turns import LOGS, take_turn
from support.archives import extract
from support.pages import ROOT

pytestmark = pytest.mark.slow

COMMIT = "84f43be2"
KINDS = ["dataclass", "attrs", "Struct", "model"]


@pytest.fixture(scope="module")
def old_turn(tmp_path_factory):
    """``take_turn``, in 1.3.4."""
    top = tmp_path_factory.mktemp("release")
    command = ["git", "archive", "--output", top / "src.tar", COMMIT, "src"]
    if not shutil.which("git") or subprocess.run(command, cwd=ROOT, capture_output=True).returncode:
        pytest.skip("needs git and the project's history")
    extract(top / "src.tar", top)

    def run(directory, *arguments):
        command = [sys.executable, "-P", turns.__file__, json.dumps([str(directory), *arguments])]
        return json.loads(subprocess.check_output(command, env=os.environ | {"PYTHONPATH": str(top / "src")}))

    return run


def after(count, comment="note", warnings=0):
    """What each log has after a number of turns."""
    rows = [[f"{number}{part}", comment] for number in range(count) for part in "ab"]
    return {name: [rows, count if name.endswith("changing") else 0, warnings] for name in LOGS}


def keys(results):
    """Leave out the comments, which a snapshot keeps if a class has lost them."""
    return {name: [[key for key, _ in rows], *rest] for name, (rows, *rest) in results.items()}


@pytest.mark.parametrize("kind", KINDS)
def test_the_releases_continue_each_others_logs(memory, old_turn, kind):
    for number, turn in enumerate([old_turn, take_turn, old_turn, take_turn]):
        assert turn(memory, number, kind) == after(number)


def test_the_old_release_continues_a_log_that_the_new_one_has_created(memory, old_turn):
    for number, turn in enumerate([take_turn, old_turn, take_turn]):
        assert turn(memory, number, "dataclass") == after(number)


@pytest.mark.parametrize("kind", KINDS)
def test_old_records_open_with_one_warning_if_a_field_was_removed(memory, old_turn, kind):
    old_turn(memory, 0, kind)
    assert keys(take_turn(memory, 1, kind, has_comment=False)) == keys(after(1, warnings=1))


@pytest.mark.parametrize("kind", [*KINDS, "open model"])
def test_the_old_release_reads_records_that_list_droppable_fields(memory, old_turn, kind):
    take_turn(memory, 0, kind, droppable=["comment"])
    found = old_turn(memory, 1, kind)  # it may warn about the list
    assert {name: result[:2] for name, result in found.items()} == {name: each[:2] for name, each in after(1).items()}
    assert take_turn(memory, 2, kind, droppable=["comment"]) == after(2)


@pytest.mark.parametrize("kind", ["strict Struct", "strict model"])
def test_the_old_release_refuses_that_list_if_its_class_forbids_unknown_fields(memory, old_turn, kind):
    take_turn(memory, 0, kind, droppable=["comment"])
    errors = {name: "RecordTypeError" if name.startswith("queue") else "RecordDecodeError" for name in LOGS}
    assert old_turn(memory, 1, kind) == errors
