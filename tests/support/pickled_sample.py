"""The classes in ``compat/data/pickled-state.tar.xz``. That snapshot names them, so they must stay as they are."""

from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from functools import partial
from ipaddress import IPv4Address
from pathlib import PurePosixPath
from random import Random
from types import SimpleNamespace
from typing import NamedTuple
from uuid import UUID

import wal


class Side(Enum):
    BUY = "buy"


class Lot(NamedTuple):
    size: int


@dataclass(frozen=True, slots=True)
class Price:
    amount: Decimal


@dataclass
class Order:
    book: "Book"
    side: Side
    price: Price
    lot: Lot


class Folder(PurePosixPath):
    pass


class Book:
    orders: OrderedDict[UUID, Order]

    def __init__(self):
        self.orders = OrderedDict()
        self.newest = defaultdict(partial(deque, maxlen=2))
        self.prices = Counter()
        opened = datetime(2026, 1, 2, tzinfo=timezone(timedelta(hours=1)))
        self.settings = SimpleNamespace(opened=opened, fee=Fraction(1, 3), host=IPv4Address(1), folder=Folder("a/b"))
        self.random = Random(1)

    def add(self, number):
        self.orders[UUID(int=number)] = order = Order(self, Side.BUY, Price(Decimal(number)), Lot(number))
        self.newest[order.side].append(order)
        self.prices[order.price] += 1


def open_book(path, apply=Book.add):
    return wal.StateMachine(path, apply, Book(), codec=wal.JSON(int), state_codec=wal.Pickle())


def write_sample(path):
    with open_book(path) as book:
        for number in 1, 2, 3:
            book.update(number)
        book.snapshot()
