"""A restored log gives its lost indexes to new messages, which the manual's programs must still deliver."""

import re
import runpy
import shutil
import sqlite3
import sys
from contextlib import closing, suppress
from dataclasses import dataclass, field, make_dataclass
from pathlib import Path
from uuid import uuid4

import httpx
import pytest

import wal
from support.pages import EXAMPLES, ROOT


@pytest.fixture(autouse=True)
def in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def lose_saves(path, save):
    """Call ``save`` before a backup, after it, and after its restore. The last two calls get the same indexes."""
    url = Path("backup").resolve().as_uri()
    save()
    wal.Replicator(path, url).close()
    save()
    shutil.rmtree(path)
    wal.restore(url, path)
    save()


@pytest.fixture
def run_example(monkeypatch):
    """Run an example in this process. A consumer ends once it has caught up."""

    def poll_or_exit(consumer, poll=wal.Consumer.poll, **options):
        return poll(consumer, **options) if consumer.lag else sys.exit()

    def run(command):
        monkeypatch.setattr(sys, "argv", command.split())
        with suppress(SystemExit):
            runpy.run_path(str(EXAMPLES[sys.argv[0]]), run_name="__main__")

    monkeypatch.setattr(wal.Consumer, "poll", poll_or_exit)
    return run


def saved_orders():
    with closing(sqlite3.connect("shop.db")) as database:
        return database.execute("SELECT * FROM orders ORDER BY rowid").fetchall()


def test_the_database_gets_each_order_once(run_example):
    lose_saves("orders", lambda: (run_example("produce.py"), run_example("deliver.py database")))
    assert [item for _, item, _ in saved_orders()] == ["lamp", "chair"] * 3


def test_an_order_is_not_stored_twice_after_a_crash_between_its_delivery_and_the_commit(run_example, monkeypatch):
    run_example("produce.py")
    with monkeypatch.context() as crash:
        crash.setattr(wal.Consumer, "commit", lambda consumer, index: sys.exit())
        run_example("deliver.py database")
    assert [item for _, item, _ in saved_orders()] == ["lamp"]
    with wal.consumer("orders", "database") as orders:
        assert orders.lag == 2  # so the lamp is delivered again

    run_example("deliver.py database")
    assert [item for _, item, _ in saved_orders()] == ["lamp", "chair"]


def test_the_warehouse_gets_each_order_under_its_own_key(run_example, monkeypatch):
    def put(url, json):
        items[url] = json["item"]
        return httpx.Response(200, request=httpx.Request("PUT", url))

    items = {}
    monkeypatch.setattr(httpx, "put", put)
    lose_saves("orders", lambda: (run_example("produce.py"), run_example("deliver.py warehouse URL")))
    assert [*items.values()] == ["lamp", "chair"] * 3


def test_each_shipped_event_has_its_own_key(run_example, monkeypatch):
    def post(url, json):
        events.update(event.split(maxsplit=1) for event in json)
        return httpx.Response(200, request=httpx.Request("POST", url))

    events = {}
    monkeypatch.setattr(httpx, "post", post)
    lose_saves("events", lambda: (run_example("produce.py"), run_example("ship.py URL")))
    assert [*events.values()] == ["signed up", "logged in"] * 3


def outbox_recipe():
    """Return the recipe's definitions, and the block that saves and delivers one message."""
    [code] = re.findall(r"## An outbox.*?```python\n(.*?)```", (ROOT / "docs/recipes.md").read_text("utf-8"), re.S)
    start = code.index("with wal.StateMachine")
    page = {"__name__": __name__, "wal": wal, "dataclass": dataclass, "field": field}
    exec(code[:start], page)
    return page, code[start:]


def test_the_outbox_sends_each_message_under_its_own_key():
    page, block = outbox_recipe()
    received = {}
    lose_saves("desk", lambda: exec(block, page | {"print": received.setdefault}))
    assert [*received.values()] == ["Emma is waiting for you"] * 3


# ---------------------------------------------------------------------------- the steps in old-releases.md


def test_the_upgraded_database_recognizes_an_order_that_it_got_under_its_index():
    from deliver import Order, save

    [script] = re.findall(r"```sql\n(.*?)```", (ROOT / "docs/old-releases.md").read_text("utf-8"), re.S)
    with closing(sqlite3.connect("shop.db")) as database:
        database.execute("CREATE TABLE orders (number INTEGER PRIMARY KEY, item, quantity)")
        database.execute("INSERT INTO orders VALUES (7, 'lamp', 1)")
        database.executescript(script)
    save(Order(7, "lamp", 1))
    save(Order(key := str(uuid4()), "chair", 4))
    assert saved_orders() == [("7", "lamp", 1), (key, "chair", 4)]


def test_the_upgraded_outbox_keeps_the_keys_of_stored_messages():
    def open_desk(key_type, *new_fields):
        def notify(desk, event):
            if isinstance(event, Reserved):
                desk.outbox[getattr(event, "key", None) or event.index] = event.book
            else:
                desk.outbox.pop(event.key, None)

        bases, index = (wal.JSONRecord, wal.LogEntry), ("index", int, wal.NEXT)
        Reserved = make_dataclass("Reserved", [("book", str), *new_fields, index], bases=bases)
        Sent = make_dataclass("Sent", [("key", key_type), index], bases=bases)
        Desk = make_dataclass("Desk", [("outbox", dict[key_type, str], field(default_factory=dict))])
        registry = wal.RecordRegistry(entry=Reserved | Sent)
        return wal.StateMachine("desk", notify, Desk(), registry=registry), Reserved, Sent

    desk, Reserved, Sent = open_desk(int)
    with desk:
        for event in Reserved("Emma"), Reserved("Ulysses"), Sent(1):
            desk.update(event)
        desk.snapshot()
        desk.update(Reserved("Walden"))

    desk, Reserved, Sent = open_desk(int | str, ("key", str | None, None))
    with desk:
        desk.update(Reserved("Dracula", key := str(uuid4())))
        assert desk.state.outbox == {2: "Ulysses", 4: "Walden", key: "Dracula"}
        desk.snapshot()
        desk.update(Sent(2))
        desk.update(Sent(key))
        desk.verify(rebuild=True)
        assert desk.state.outbox == {4: "Walden"}
