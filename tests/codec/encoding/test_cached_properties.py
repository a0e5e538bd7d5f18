"""A cached property of an attrs class is not stored, and data that has one still opens."""

import logging
import threading
from dataclasses import dataclass, field
from functools import cached_property

import attrs
import msgspec
import pytest

import wal
from codec.evolution.test_drift import attrs_class, plain, read, refusal, stored
from wal._codec.encoding.serializers import omit_caches
from wal._machine.state.default_codec import StateCodec

pytestmark = pytest.mark.parametrize("slots", [True, False])


def order_class(slots, decorator=cached_property):
    @attrs.define(slots=slots)
    class Order:
        count: int = 0

        @decorator
        def total(self):
            return self.count * 2

        @decorator
        def lock(self):
            return threading.Lock()

    return Order


def add_one(order, event):
    order.count += 1


def test_a_record_stays_readable_when_its_cached_property_is_removed(slots):
    order, later = order_class(slots)(2), order_class(slots, property)
    empty = stored(order)
    assert order.total == 4 and order.lock
    assert wal.JSON(type(order)).encode_many([order] * 3) == [stored(order)] * 3 == [empty] * 3
    assert read(later, stored(order)) == later(2)


def test_a_snapshot_stays_readable_when_its_cached_property_is_removed(backend, slots):
    with wal.StateMachine(place := backend(), add_one, order_class(slots)()) as machine:
        machine.update(b"")
        assert machine.state.total == 2
        machine.snapshot()
    with wal.StateMachine(place, add_one, order_class(slots, property)()) as machine:
        assert machine.state.total == 2


def test_a_record_and_a_snapshot_that_have_a_cached_property_open(slots):
    cls = order_class(slots)
    assert read(cls, b'{"Order":{"count":2,"total":5} }').total == 4
    assert StateCodec(cls()).load(msgspec.msgpack.encode({"count": 2, "total": 5})) == (cls(2), [])
    assert "has total, " in refusal(order_class(slots, property), b'{"Order":{"count":2,"total":5} }')


def test_a_cached_property_changes_nothing_else_that_is_stored(slots):
    """Stored data has the attribute that ``Line`` derives, and would be refused if it were no longer written."""
    cls = order_class(slots)

    @attrs.define(slots=False)
    class Line:
        item: str

        def __attrs_post_init__(self):
            self.title = self.item.title()

    @dataclass
    class Cart:
        orders: list[cls]
        line: Line
        logger: object = field(init=False, default=logging.getLogger("cart"))

    cart = Cart([cls(2)], Line("lamp"))
    record, snapshot = b'{"Cart":%b }' % msgspec.json.encode(cart), msgspec.msgpack.encode(cart)
    assert cart.orders[0].total == 4
    assert (stored(cart), read(Cart, record)) == (record, cart)
    assert (StateCodec(cart).encode(cart), StateCodec(cart).load(snapshot)) == (snapshot, (cart, []))


def test_a_dataclass_that_inherits_from_an_attrs_class_keeps_its_own_fields(slots):
    base = attrs_class("Base", count=(int, 0)) if slots else attrs.make_class("Base", {"count": attrs.field(default=0)})
    cls = plain("Order", bases=(base,), count=(int, 0), note=(str, ""))
    assert read(cls, stored(cls(count=1, note="a"))).note == "a"


class Count:
    def __get__(self, instance, owner):
        return 0 if instance is None else instance._count

    def __set__(self, instance, value):
        instance._count = value


@dataclass
class Stock:
    count: int = Count()


def test_a_descriptor_field_is_stored_beside_a_cached_property(backend, slots):
    order, place = order_class(slots), backend()
    shop = plain("Shop", order=(order, ...), stock=(Stock, ...))
    assert read(shop, stored(value := shop(order=order(), stock=Stock(3)))) == value
    for count in 1, 2:
        state = shop(order=order(), stock=Stock(0))
        with wal.StateMachine(place, lambda shop, event: add_one(shop.stock, event), state) as machine:
            machine.update(b"")
            machine.snapshot()
            assert machine.state.stock.count == count


def test_a_dataclass_that_hooks_its_lookup_is_encoded_as_by_msgspec(slots):
    @dataclass(slots=slots)
    class Hooked:
        count: int = field(init=False)

        def __getattr__(self, name):
            return 3

    assert omit_caches(Hooked()) == msgspec.to_builtins(Hooked()) == {"count": 3}
