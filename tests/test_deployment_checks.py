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
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path

import pytest

import wal
from support.pages import printed

pytestmark = [pytest.mark.slow, pytest.mark.posix("the pages' commands are for a POSIX shell")]

DOCS = Path(__file__).parents[1] / "docs"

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
class Address:
    mailbox: str = ""

@dataclass
class Email:
    subject: str = ""
    reply_to: Address | None = None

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
CODEC = wal.JSON(Paid, Opened, Email)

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
    (tmp_path / "new").mkdir()
    monkeypatch.chdir(tmp_path / "new")  # ``check`` keeps the running version beside it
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


def check(heading, changes, *, command=None, edits=None):
    """Run a section's check on the changed program. Return ``None`` if it passes, and otherwise its error output."""
    program = edited(SERVICE, changes)
    for module in "service2", "schema":
        Path(f"{module}.py").write_text(program)
    found = blocks("evolution.md", heading)
    if "fill_queue.py" in found:
        install_running({"schema.py": SERVICE, "fill_queue.py": found.pop("fill_queue.py")})
    for name in found.keys() - {"sh"}:
        Path(name).write_text(edited(found[name], edits or {}))
        found.setdefault("sh", f"python {name}")
    done = subprocess.run(["sh", "-c", command or found["sh"]], capture_output=True, text=True)
    return done.stderr if done.returncode else None


def install_running(files):
    (running := Path("../running")).mkdir()
    (running / ".venv").symlink_to(sys.prefix)
    for name, code in files.items():
        (running / name).write_text(code)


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


# -------------------------------------------------------------------------------------- comparing the states

CARDS = """
import enum
from dataclasses import dataclass, field
from decimal import Decimal

import pydantic
import wal

Level = enum.Enum("Level", "BASIC GOLD")

@dataclass
class Chip:
    key: bytes

@dataclass
class Card:
    level: Level
    chip: Chip
    limit: Decimal = Decimal(0)

@dataclass
class Issued(wal.JSONRecord, wal.LogEntry):
    card: Card
    index: int = wal.NEXT

@dataclass
class Cards:
    cards: dict[int, tuple[Level, bytes, Decimal]] = field(default_factory=dict)
    names: set[str] = field(default_factory=set)

def apply(state, event):
    state.cards[event.index % 20] = event.card.level, event.card.chip.key, event.card.limit
    state.names.add(f"card {event.index % 20}")

def open_bank(path):
    return wal.StateMachine(path, apply, Cards(), registry=wal.RecordRegistry(entry=Issued))
"""
FORGETS_THE_LIMIT = """
def upgrade(old):
    return {**old, "card": {"level": old["card"]["level"], "chip": old["card"]["chip"]}}

@wal.stored_as("Issued.2", upgrades={"Issued": upgrade})
@dataclass
class Issued"""


@pytest.mark.parametrize(
    ("changes", "shown"),
    [
        pytest.param({}, None, id="nothing"),
        pytest.param({"@dataclass\nclass Issued": FORGETS_THE_LIMIT}, "Decimal('0')", id="an omitted nested field"),
        pytest.param({"@dataclass\nclass Chip": "class Chip(pydantic.BaseModel)"}, "b'aGk='", id="misread bytes"),
        pytest.param({"BASIC GOLD": "BASIC SILVER GOLD"}, "Level.SILVER", id="a renumbered enum"),
    ],
)
def test_the_comparison_of_states_shows_only_what_has_changed(monkeypatch, changes, shown):
    monkeypatch.delenv("PYTHONHASHSEED", raising=False)  # so that the two processes order a set differently
    found = blocks("evolution.md", "Comparing the states")
    install_running({"service.py": CARDS, "print_state.py": found["print_state.py"]})
    Path("service.py").write_text(edited(CARDS, changes))
    Path("print_state.py").write_text(found["print_state.py"])
    exec(CARDS, old := {"__name__": __name__})
    event = eval("Issued(Card(Level.GOLD, Chip(b'hi'), Decimal(15)))", old)

    with old["open_bank"]("bank") as machine:
        for number in range(10):
            machine.update(event)
            if number == 5:
                machine.snapshot()
        with serving("bank", lambda: machine.update(event)):
            done = subprocess.run(["sh", "-c", found["sh"]], capture_output=True, text=True)

    differences = [line for line in done.stdout.splitlines() if line.startswith(">")]
    assert (done.returncode, bool(differences)) == ((1, True) if shown else (0, False)), done.stderr
    assert all(shown in line for line in differences)


SEATS = """
from collections import defaultdict
from dataclasses import dataclass, field

import wal

@dataclass(frozen=True)
class Seat:
    row: str

@dataclass
class Hall:
    seats: object = field(default_factory=lambda: EMPTY)

def apply(hall, row):
    hall.seats.update({KEY: "Ada"})

def open_bank(path):
    return wal.StateMachine(path, apply, Hall(), codec=wal.JSON(str), state_codec=wal.Pickle())
"""


@pytest.mark.parametrize(
    ("empty", "key", "items"),
    [
        ("set()", "Seat(row)", "seats"),
        ("{}", "Seat(row)", "seats.items()"),
        ("defaultdict(str)", "row", "seats.items()"),
    ],
)
def test_a_container_that_cannot_be_printed_is_compared_as_a_sorted_list(empty, key, items):
    def output(seed, *arguments):
        environment = os.environ | {"PYTHONHASHSEED": str(seed)}
        return subprocess.check_output([sys.executable, *arguments], env=environment, text=True)

    seats = printed("docs/evolution.md", "sorted(").replace("items", f"bank.state.{items}")
    changes = {"import asdict": "import asdict, replace", "(bank.state)": f"(replace(bank.state, seats={seats}))"}
    script = blocks("evolution.md", "Comparing the states")["print_state.py"]
    Path("print_state.py").write_text(edited(script, changes))
    Path("service.py").write_text(edited(SEATS, {"EMPTY": empty, "KEY": key}))
    output(0, "-c", "import service\nwith service.open_bank('bank') as bank: [*map(bank.update, 'BCDEFGH')]")

    before, after = (output(seed, "print_state.py", "bank") for seed in (1, 2))
    assert before == after
    assert all(f"'{row}'" in before for row in "BCDEFGH")


# ------------------------------------------------------------------------------------------ a WAL or storage


@harmless
def test_the_check_of_a_storage_passes_a_harmless_change(old, changes):
    with bank(old):
        assert check("A WAL or storage", changes) is None


def test_the_check_of_a_storage_fails_for_a_renamed_field_unless_a_snapshot_covers_it(old):
    with bank(old):
        assert "Paid was stored with cents" in check("A WAL or storage", RENAMED_FIELD)
        assert check("A WAL or storage", RENAMED_COVERED_FIELD) is None


# ---------------------------------------------------------------------------------- a machine in a directory

LOCAL = "A machine in a directory"


@harmless
@pytest.mark.parametrize("version", [1, 2])
def test_the_check_of_a_machine_passes_a_harmless_change(old, version, changes):
    with bank(old, version=version):
        assert check(LOCAL, changes) is None


def test_the_check_of_a_machine_passes_a_changed_apply_and_state_with_a_new_version(old):
    with bank(old):
        assert check(LOCAL, CHANGED_APPLY | RENAMED_STATE_FIELD | {'"version": 2': '"version": 3'}) is None


@pytest.mark.parametrize(
    ("version", "changes", "error"),
    [
        (2, RENAMED_FIELD, "Paid was stored with cents"),
        (2, RENAMED_COVERED_FIELD, "Opened was stored with owner"),
        (2, RENAMED_STATE_FIELD, r"RuntimeWarning: .*\bcount\b"),
        (2, RENAMED_COVERED_CLASS, "stored as Opened"),
        (1, FORGETFUL_UPGRADE, r"WALError: .*\bcount\b"),
        (2, CHANGED_APPLY, "WALError: .*balances"),
    ],
)
def test_the_check_of_a_machine_fails_for_a_harmful_change(old, version, changes, error):
    with bank(old, version=version):
        assert re.search(error, check(LOCAL, changes))


@pytest.mark.parametrize(
    ("version", "changes", "passes"),
    [
        (2, RENAMED_FIELD, False),
        (2, RENAMED_STATE_FIELD, False),
        (1, FORGETFUL_UPGRADE, True),
        (2, CHANGED_APPLY, True),
    ],
)
def test_without_the_old_events_the_check_misses_what_the_page_says(old, version, changes, passes):
    with bank(old, version=version, keep_events=False):
        assert (check(LOCAL, changes, edits={"rebuild=True": ""}) is None) == passes


@pytest.mark.parametrize("python", ["python", "python -O"])
def test_the_check_of_a_machine_fails_if_there_is_no_copy(python):
    assert "there is no copy" in check(LOCAL, {}, command=f"{python} check_machine.py")
    assert not Path("drill").exists()


def test_a_leftover_copy_is_not_checked_in_place_of_a_new_one(old):
    with bank(old):
        assert check(LOCAL, {}) is None
        assert "drill" in check(LOCAL, {})


@pytest.mark.parametrize(("changes", "passes"), [({}, True), (CHANGED_APPLY, False)])
def test_a_drill_checks_the_restored_backup(old, changes, passes):
    with bank(old):
        assert (check(LOCAL, changes, command=blocks("replication.md", "Drills")["sh"]) is None) == passes


# -------------------------------------------------------------------------------------- a machine in a store


@harmless
@pytest.mark.parametrize("version", [1, 2])
def test_the_reader_passes_a_harmless_change(old, version, changes):
    with bank(old, in_bucket("s3://bucket/bank"), version=version):
        assert check("A machine in a store", changes) is None


def test_the_reader_fails_for_a_renamed_field_and_misses_what_the_page_says(old):
    with bank(old, in_bucket("s3://bucket/bank")):
        assert "Paid was stored with cents" in check("A machine in a store", RENAMED_FIELD)
        assert re.search(r"RuntimeWarning: .*\bcount\b", check("A machine in a store", RENAMED_STATE_FIELD))
        for changes in CHANGED_APPLY, RENAMED_COVERED_CLASS:
            assert check("A machine in a store", changes) is None


@pytest.mark.parametrize(("changes", "passes"), [({}, True), (RENAMED_COVERED_FIELD, False), (CHANGED_APPLY, False)])
def test_a_machine_with_a_codec_is_copied_out_of_its_store(old, changes, passes):
    url = in_bucket("s3://bucket/bank")
    command = edited(blocks("evolution.md", LOCAL)["sh"], {"copy bank": f"copy {url}"})
    with bank(old, url, registry=None, codec=old["CODEC"]):
        error = check(LOCAL, {'"registry": REGISTRY': '"codec": CODEC'} | changes, command=command)
    assert (error is None) == passes


# ------------------------------------------------------------------------------------ a value log and a queue

in_each_place = pytest.mark.parametrize("prefix", ["", "s3://bucket/"])
with_each_change = pytest.mark.parametrize(
    ("changes", "error"),
    [
        *[(changes, None) for changes in HARMLESS.values()],
        (RENAMED_FIELD, "Paid was stored with cents"),
        (RENAMED_COVERED_FIELD, "Opened was stored with owner"),
        (RENAMED_COVERED_CLASS, "stored as Opened"),
    ],
)


@in_each_place
@with_each_change
def test_the_check_of_a_value_log_decodes_every_value(old, prefix, changes, error):
    path = in_bucket(f"{prefix}orders")
    with wal.open(path, codec=old["CODEC"]) as log:
        log.extend([old["Paid"]("ada", 5), old["Opened"]("ada")])
        with serving(path, lambda: log.append(old["Paid"]("ada", 5))):
            found = check("A value log", changes, edits={'"orders"': repr(path)})
    assert found is None if error is None else error in found


def test_the_check_of_an_empty_value_log_finds_a_renamed_field_in_a_filled_copy(old):
    wal.open("orders", codec=old["CODEC"]).close()
    subprocess.run(["wal", "copy", "orders", "drill"], check=True)
    with wal.open("drill", codec=old["CODEC"], create=False) as copy:
        copy.append(old["Paid"]("ada", 5))
    assert "Paid was stored with cents" in check("A value log", RENAMED_FIELD, edits={'"orders"': '"drill"'})


@in_each_place
@with_each_change
def test_the_check_of_a_queue_decodes_waiting_jobs_and_dead_letters_and_leaves_them(old, prefix, changes, error):
    path, indexes = in_bucket(f"{prefix}emails"), []
    command = edited(blocks("evolution.md", "A queue")["sh"], {"emails": path})
    with wal.Queue(path, old["CODEC"], attempts=1) as queue:
        queue.put(old["Opened"]("ada"), old["Paid"]("ada", 5))
        with suppress(ValueError), queue.take():
            raise ValueError("it becomes a dead letter")
        with queue.take(), serving(path, lambda: indexes.extend(queue.put(old["Paid"]("ada", 5)))):
            found = check("A queue", changes, command=command)
        assert (len(queue), [failed.job for failed in queue.failed()]) == (len(indexes), [old["Opened"]("ada")])
    assert found is None if error is None else error in found


@in_each_place
@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({}, None),
        ({'subject: str = ""': 'subject: str = ""\n    body: str = ""'}, None),
        ({"subject": "title"}, "Email was stored with subject"),
        ({"mailbox": "account"}, "was stored with .*mailbox"),
        ({"Address | None = None": "Address", 'subject: str = ""': "subject: str"}, "got `null`"),
        ({"Email": "Message"}, "stored as Email"),
    ],
)
def test_the_check_of_a_drained_queue_still_fails_for_a_harmful_change(old, prefix, changes, error):
    path = in_bucket(f"{prefix}emails")
    command = edited(blocks("evolution.md", "A queue")["sh"], {"emails": path})
    with wal.Queue(path, old["CODEC"]) as queue:
        queue.put(old["Email"]("Welcome", old["Address"]("bob@example.org")))
        with queue.take():
            pass
        found = check("A queue", changes, command=command)
        assert (len(queue), list(queue.failed())) == (0, [])
    assert found is None if error is None else re.search(error, found)
