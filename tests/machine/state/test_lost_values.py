"""Opening refuses a changed class, upgrade or codec that would lose a stored value, and its advice works."""

import json
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field, make_dataclass
from datetime import date
from functools import cached_property

import msgspec
import pytest

import wal
from support.machines import nothing
from support.shops import Shop, order, shop_after
from wal.stores import MemoryStore

PICKLE = {"state_codec": wal.Pickle()}


def define(monkeypatch, cls):
    """Make a class importable under its name, as a new release of a program does."""
    cls.__qualname__, cls.__module__ = cls.__name__, __name__
    monkeypatch.setitem(globals(), cls.__name__, cls)
    return cls


def add(till, event):
    till.total += event.cents


@pytest.mark.one_quick_case
@pytest.mark.parametrize("body", [{"cents": 0}, {"total": property(lambda self: 0)}], ids=["renamed", "property"])
def test_a_pickled_class_that_has_lost_its_last_annotation_is_refused(shops, monkeypatch, body):
    old = define(monkeypatch, type("Till", (), {"__annotations__": {"total": int}, "total": 0}))
    with shops(add, old(), **PICKLE) as till:
        till.update(order(500))
        till.snapshot()
    new = define(monkeypatch, type("Till", (), body))
    for open_it in shops, shops.reader:
        with pytest.raises(wal.RecordTypeError, match=r"Till\.total is gone"):
            open_it(nothing, new(), **PICKLE)

    def upgrade(till):
        till.cents = vars(till).pop("total")
        return till

    assert shops.stored(nothing, new(), version=1, upgrades={0: upgrade}, **PICKLE).cents == 500


@pytest.mark.parametrize("options", [{}, PICKLE], ids=["default", "Pickle"])
def test_a_field_that_has_become_a_cached_property_is_refused(shops, monkeypatch, options):
    old = define(monkeypatch, make_dataclass("Till", [("cents", int, 0), ("total", int, 0)]))
    with shops(add, old(), **options) as till:
        till.update(order(500))
        till.snapshot()
    body = {"total": cached_property(lambda self: self.cents)}
    new = define(monkeypatch, make_dataclass("Till", [("cents", int, 0)], namespace=body))
    for open_it in shops, shops.reader:
        with pytest.raises(wal.RecordTypeError, match=r"Till\.total"):
            open_it(nothing, new(), **options)
    upgrades = {0: lambda old: {"cents": old.total if options else old["total"]}}
    assert shops.stored(nothing, new(), version=1, upgrades=upgrades, **options).total == 500


DAY = date(2027, 1, 1)


@dataclass
class Visits:
    by_day: dict[date, int] = field(default_factory=dict)


@dataclass
class Page:
    visits: Counter[date]
    parent: Page | None = None


def own_parent(visits):
    page = Page(Counter(visits))
    page.parent = page
    return page


def visit(visits, _):
    visits.by_day[DAY] = 1


def upgrades_to(monkeypatch, annotation, build):
    """Return a class with one field, and an upgrade to it that leaves the dates as strings, and one that does not."""
    cls = define(monkeypatch, make_dataclass("Site", [("held", annotation, None)]))
    wrong = {0: lambda old: cls(build(old["by_day"]))}
    right = {0: lambda old: cls(build(msgspec.convert(old["by_day"], dict[date, int])))}
    return cls, wrong, right


def test_strings_in_a_counter_of_dates_are_refused_until_they_are_converted(shops, monkeypatch):
    with shops(visit, Visits()) as machine:
        machine.update(order())
        machine.snapshot()
    cls, wrong, right = upgrades_to(monkeypatch, Counter[date], Counter)
    for open_it in shops, shops.reader:
        with pytest.raises(wal.RecordTypeError, match=r"Site\.held still has a str in place of a date.*msgspec"):
            open_it(nothing, cls(), version=1, upgrades=wrong, **PICKLE)
    assert shops.stored(nothing, cls(), version=1, upgrades=right, **PICKLE).held[DAY] == 1


@pytest.mark.parametrize(
    ("annotation", "build"),
    [
        (OrderedDict[date, int], OrderedDict),
        (defaultdict[date, int], lambda visits: defaultdict(int, visits)),
        (deque[date], deque),
        (Counter[date] | None, Counter),
        (dict[str, Counter[date]], lambda visits: {"home": Counter(visits)}),
        (tuple[Counter[date], ...], lambda visits: (Counter(visits),)),
        (Page, own_parent),
    ],
    ids=lambda each: "" if hasattr(each, "__code__") else str(each),
)
def test_strings_are_found_in_other_collections_and_at_any_depth(monkeypatch, annotation, build):
    with wal.StateMachine(store := MemoryStore(), visit, Visits()) as machine:
        machine.update(b"")
        machine.snapshot()
    cls, wrong, right = upgrades_to(monkeypatch, annotation, build)
    with pytest.raises(wal.RecordTypeError, match="still has a str in place of a date"):
        wal.StateMachine(store, nothing, cls(), version=1, upgrades=wrong, **PICKLE)
    wal.StateMachine(store, nothing, cls(), version=1, upgrades=right, **PICKLE).close()


class OwnJSON:
    def encode(self, shop):
        return json.dumps(vars(shop)).encode()

    def decode(self, data):
        return Shop(**json.loads(data))


class WithFallback(OwnJSON):
    def decode(self, data):
        try:
            return super().decode(data)
        except ValueError:
            return msgspec.msgpack.decode(data, type=Shop)


@pytest.mark.parametrize(
    "options", [{}, {"version": 1, "upgrades": {0: lambda shop: shop}}], ids=["same version", "upgrade"]
)
def test_the_advice_for_a_changed_state_codec_works_without_the_events(remote_shops, options):
    with remote_shops(keep_events=False) as shop:
        for _ in range(4):
            shop.update(order())
            shop.snapshot()
    with pytest.raises(wal.RecordTypeError, match="let its decode fall back to the earlier codec"):
        remote_shops(state_codec=OwnJSON())
    assert remote_shops.stored(state_codec=WithFallback(), **options) == shop_after(4)
