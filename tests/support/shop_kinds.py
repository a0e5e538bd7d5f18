"""The machine of ``shops`` and its reader, for records and for values."""

import pytest

import wal
from support.machines import REGISTRY, Payment
from support.shops import Shop, Unnumbered, careful

KINDS = {"records": {"registry": REGISTRY}, "values": {"codec": Unnumbered(Payment), "state_codec": None}}

both_kinds = pytest.mark.parametrize("kind", KINDS)


def open_owner(location, kind, **options):
    return wal.StateMachine(location, careful, Shop(), **KINDS[kind], **options)


def open_reader(location, kind):
    return wal.StateReader(location, careful, Shop(), **KINDS[kind], version=0)


def count_orders(shop):
    return shop.orders
