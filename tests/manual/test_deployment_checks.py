"""
The checks of docs/evolution.md and the drill of docs/replication.md, as the pages print them.

Each runs beside a service that keeps saving and replicating. That service must not notice, and its backup must end with
exactly its own entries.
"""

import os
import re
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from pathlib import Path

import pytest

import wal
from support.pages import printed

pytestmark = [pytest.mark.slow, pytest.mark.posix("the pages' commands are for a POSIX shell")]

DOCS = Path(__file__).parents[2] / "docs"
SECTION = "Deploying a change"

SERVICE = """
from dataclasses import dataclass, field

import wal

@dataclass
class Paid(wal.JSONRecord, wal.LogEntry):
    account: str
    cents: int = 0
    index: int = 0

@dataclass
class Opened(wal.JSONRecord, wal.LogEntry):
    owner: str = ""
    index: int = 0

@dataclass
class Accounts:
    balances: dict[str, int] = field(default_factory=dict)
    count: int = 0

def apply(accounts, event):
    if isinstance(event, Paid):
        accounts.balances[event.account] = accounts.balances.get(event.account, 0) + event.cents
    else:
        accounts.count += 1

def from_version_1(old):
    return {"balances": old["balances"], "count": old["count"]}

REGISTRY = wal.RecordRegistry(entry=Paid | Opened)
CODEC = wal.JSON(Paid, Opened)

def open_bank(path, **options):
    options = {"registry": REGISTRY, "version": 2, "upgrades": {1: from_version_1}} | options
    return wal.StateMachine(path, apply, Accounts(), **options)
"""
"""The program to deploy. In the service's logs, a snapshot covers every ``Opened``, and ``Paid`` follows it."""

HARMLESS = {
    "nothing": {},
    "a new field with a default": {"cents: int = 0": "cents: int = 0\n    memo: str = ''"},
    "a renamed class that keeps its stored name": {
        "Opened": "Created",
        "@dataclass\nclass Created": "@wal.stored_as('Opened')\n@dataclass\nclass Created",
    },
}
RENAMED_FIELD = {"cents": "amount"}
RENAMED_STATE_FIELD = {"count: int": "total: int", "accounts.count": "accounts.total"}
RENAMED_COVERED_FIELD = {"owner": "holder"}
RENAMED_COVERED_CLASS = {"Opened": "Created"}
FORGETFUL_UPGRADE = {', "count": old["count"]': ""}
CHANGED_APPLY = {"+ event.cents": "+ 2 * event.cents"}

harmless = pytest.mark.parametrize("changes", HARMLESS.values(), ids=HARMLESS)


@pytest.fixture(autouse=True)
def in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")  # a test may rewrite the program within a second


@pytest.fixture(scope="module")
def old():
    """The names of the program that is running."""
    names = {"__name__": __name__}
    exec(SERVICE, names)
    return names


def in_bucket(text):
    return text.replace("s3://bucket", Path("bucket").resolve().as_uri())


def blocks(page, heading):
    """Return a section's code blocks: a script by the file name in its first line, and others by their language."""
    section = re.search(rf"^#+ {heading}\n(.*?)^##", (DOCS / page).read_text("utf-8"), re.S | re.M)[1]
    found = re.findall(r"```(\w+)\n(?:# (\S+)\n)?(.*?)```", section, re.S)
    return {name or language: in_bucket(code) for language, name, code in found}


def check(changes, *, command=None, edits=None):
    """Run a check, by default that of a machine, on the changed program. Return its error output if it fails."""
    program = edited(SERVICE, changes)
    Path("service2.py").write_text(program)
    Path("check_machine.py").write_text(edited(blocks("evolution.md", SECTION)["check_machine.py"], edits or {}))
    command = command or f"{printed('docs/evolution.md', 'wal copy')} && python check_machine.py"
    done = subprocess.run(["sh", "-c", command], capture_output=True, text=True)
    return done.stderr if done.returncode else None


def edited(code, changes):
    for before, after in changes.items():
        assert before in code
        code = code.replace(before, after)
    return code


@contextmanager
def serving(path, save):
    """Keep saving during the block, and replicate a log in a directory. Then compare the backup with the log."""

    def keep_saving():
        while not has_ended.wait(0.005):
            save()

    has_ended, url, is_local = threading.Event(), in_bucket("s3://bucket/backup"), "://" not in path
    with wal.Replicator(path, url, interval_s=0.05) if is_local else nullcontext() as replicator:
        if is_local:
            replicator.sync()
        with ThreadPoolExecutor(1) as pool:
            saving = pool.submit(keep_saving)
            try:
                yield
            finally:
                has_ended.set()
        saving.result()
        save()  # fails if the service has lost its log, and closing fails if the replicator has lost its replica
    if is_local:
        wal.restore(url, "restored")
        assert records("restored") == records(path)


def records(path):
    return [(record.type, record.data) for record in wal.salvage(path)]


@contextmanager
def bank(old, path="bank", **options):
    def pay():
        paid.append(machine.update(old["Paid"]("ada", 5, index)))

    paid, index = [], 0 if "codec" in options else wal.NEXT
    with old["open_bank"](path, **{"upgrades": None, "snapshot_every": 10**9} | options) as machine:
        for _ in range(3):
            machine.update(old["Opened"]("ada", index))
            pay()
            machine.snapshot()
        pay()
        with serving(path, pay):
            yield
        assert machine.state.balances == {"ada": 5 * len(paid)}
        machine.verify()


# ------------------------------------------------------------------------------------------ a WAL or storage


@harmless
def test_the_check_of_a_storage_passes_a_harmless_change(old, changes):
    with bank(old):
        assert check(changes, command=blocks("evolution.md", SECTION)["sh"]) is None


def test_the_check_of_a_storage_fails_for_a_renamed_field_unless_a_snapshot_covers_it(old):
    with bank(old):
        assert "has cents, which is no field of Paid" in check(
            RENAMED_FIELD, command=blocks("evolution.md", SECTION)["sh"]
        )
        assert check(RENAMED_COVERED_FIELD, command=blocks("evolution.md", SECTION)["sh"]) is None


# ---------------------------------------------------------------------------------- a machine in a directory


@harmless
@pytest.mark.parametrize("version", [1, 2])
def test_the_check_of_a_machine_passes_a_harmless_change(old, version, changes):
    with bank(old, version=version):
        assert check(changes) is None


def test_the_check_of_a_machine_passes_a_changed_apply_and_state_with_a_new_version(old):
    with bank(old):
        assert check(CHANGED_APPLY | RENAMED_STATE_FIELD | {'"version": 2': '"version": 3'}) is None


@pytest.mark.parametrize(
    ("version", "changes", "error"),
    [
        (2, RENAMED_FIELD, "has cents, which is no field of Paid"),
        (2, RENAMED_COVERED_FIELD, "has owner, which is no field of Opened"),
        (2, RENAMED_STATE_FIELD, r"RecordTypeError: .*\bcount\b"),
        (2, RENAMED_COVERED_CLASS, "stored as Opened"),
        (1, FORGETFUL_UPGRADE, r"WALError: .*\bcount\b"),
        (2, CHANGED_APPLY, "WALError: .*balances"),
    ],
)
def test_the_check_of_a_machine_fails_for_a_harmful_change(old, version, changes, error):
    with bank(old, version=version):
        assert re.search(error, check(changes))


@pytest.mark.parametrize(
    ("version", "changes", "passes"),
    [
        (2, RENAMED_FIELD, False),
        (2, RENAMED_STATE_FIELD, False),
        (1, FORGETFUL_UPGRADE, True),
        (2, CHANGED_APPLY, True),
    ],
)
def test_without_the_old_events_the_check_misses_a_changed_apply_or_upgrade(old, version, changes, passes):
    with bank(old, version=version, keep_events=False):
        assert (check(changes, edits={"rebuild=True": ""}) is None) == passes


@pytest.mark.parametrize("python", ["python", "python -O"])
def test_the_check_of_a_machine_fails_if_there_is_no_copy(python):
    assert "there is no copy" in check({}, command=f"{python} check_machine.py")
    assert not Path("drill").exists()


def test_a_leftover_copy_is_not_checked_in_place_of_a_new_one(old):
    with bank(old):
        assert check({}) is None
        assert "drill" in check({})


@pytest.mark.parametrize(("changes", "passes"), [({}, True), (CHANGED_APPLY, False)])
def test_a_drill_checks_the_restored_backup(old, changes, passes):
    with bank(old):
        assert (check(changes, command=blocks("replication.md", "Drills")["sh"]) is None) == passes


# -------------------------------------------------------------------------------------- a machine in a store


def check_with_a_reader(changes):
    arguments = "s.apply, s.Accounts(), registry=s.REGISTRY, version=2, upgrades={1: s.from_version_1}"
    script = f"import wal, service2 as s; wal.StateReader('s3://bucket/bank', {arguments}).close()"
    return check(changes, command=in_bucket(f'python -W error::RuntimeWarning -c "{script}"'))


@harmless
@pytest.mark.parametrize("version", [1, 2])
def test_the_reader_passes_a_harmless_change(old, version, changes):
    with bank(old, in_bucket("s3://bucket/bank"), version=version):
        assert check_with_a_reader(changes) is None


def test_the_reader_fails_for_a_renamed_field_but_replays_no_covered_event(old):
    with bank(old, in_bucket("s3://bucket/bank")):
        assert "has cents, which is no field of Paid" in check_with_a_reader(RENAMED_FIELD)
        assert re.search(r"RecordTypeError: .*\bcount\b", check_with_a_reader(RENAMED_STATE_FIELD))
        for changes in CHANGED_APPLY, RENAMED_COVERED_CLASS:
            assert check_with_a_reader(changes) is None


@pytest.mark.parametrize(("changes", "passes"), [({}, True), (RENAMED_COVERED_FIELD, False), (CHANGED_APPLY, False)])
def test_a_machine_with_a_codec_is_copied_out_of_its_store(old, changes, passes):
    url = in_bucket("s3://bucket/bank")
    command = f"wal copy {url} drill && python check_machine.py"
    with bank(old, url, registry=None, codec=old["CODEC"]):
        error = check({'"registry": REGISTRY': '"codec": CODEC'} | changes, command=command)
    assert (error is None) == passes
