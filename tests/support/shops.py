"""A state machine in each of its forms, behind blocking calls, so that one test covers them all."""

import asyncio
import threading
from dataclasses import dataclass, field, replace

import pytest

import wal
from support.logs import HANG
from support.machines import REGISTRY, Payment
from wal._disk.files import OperatingSystem
from wal.stores import MemoryStore


@dataclass
class Shop:
    orders: int = 0
    balances: dict[str, int] = field(default_factory=dict)


class Unnumbered(wal.JSON):
    """Stores an order as a value, which cannot contain ``wal.NEXT``."""

    def encode(self, value):
        return super().encode(replace(value, index=0) if isinstance(value, Payment) else value)


def careless(shop, event):
    """Count an order, and only then refuse a negative amount."""
    shop.orders += 1
    if event.cents < 0:
        raise ValueError("a negative amount")
    shop.balances[event.account] = shop.balances.get(event.account, 0) + event.cents


def careful(shop, event):
    if event.cents < 0:
        raise ValueError("a negative amount")
    careless(shop, event)


def order(cents=1, account="ada"):
    return Payment(wal.NEXT, account, cents)


def shop_after(orders):
    """Return the state after this many times ``order()``."""
    return Shop(orders, {"ada": orders} if orders else {})


def place(tx, *amounts):
    return [tx.update(order(cents)) for cents in amounts]


class Gate:
    """Holds up writes to a disk or a store, and makes them fail."""

    def __init__(self):
        self.is_open, self.is_reached, self.error, self.passed = threading.Event(), threading.Event(), None, 0
        self.is_open.set()

    def shut(self):
        self.is_open.clear()
        self.is_reached.clear()

    def enter(self):
        self.is_reached.set()
        assert self.is_open.wait(HANG)
        if self.error is not None:
            raise self.error
        self.passed += 1


class GatedDisk(OperatingSystem):
    def __init__(self, gate):
        self.gate = gate

    def fdatasync(self, fd):
        self.gate.enter()
        super().fdatasync(fd)


class SlowSnapshots(OperatingSystem):
    """Holds a snapshot up just before it gets its name."""

    def __init__(self):
        self.gate = Gate()

    def rename(self, old, new):
        if new.suffix == ".snap":
            self.gate.enter()
        super().rename(old, new)


class GatedStore(MemoryStore):
    def __init__(self, gate):
        super().__init__()
        self.gate, self.timeout_s, self.on_read = gate, 0.0, lambda: None

    def series(self, name):
        return _GatedSeries(super().series(name), self)


class _GatedSeries:
    def __init__(self, series, store):
        self._series, self._store = series, store

    def __getattr__(self, name):
        return getattr(self._series, name)

    def create(self, *arguments):
        self._store.gate.enter()
        return self._series.create(*arguments)

    def read(self, number):
        self._store.on_read()
        return self._series.read(number)


class InLoop:
    """Makes the calls of a ``wal.aio.StateMachine`` in an event loop that has a thread of its own."""

    def __init__(self, *arguments, **options):
        self.machine = wal.aio.StateMachine(*arguments, **options)
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_forever)
        self.thread.start()
        try:
            self.run(self.machine.__aenter__)
        except BaseException:
            self.close()
            raise

    def run(self, method, /, *args, **kwargs):
        async def call():
            return await method(*args, **kwargs)

        return asyncio.run_coroutine_threadsafe(call(), self.loop).result(HANG)

    def events(self, *arguments, **options):
        events = self.machine.events(*arguments, **options)
        while (pair := self.run(anext, events, None)) is not None:
            yield pair

    def __getattr__(self, name):
        found = getattr(self.machine, name)
        return (lambda *args, **kwargs: self.run(found, *args, **kwargs)) if callable(found) else found

    def close(self):
        if not self.loop.is_closed():
            try:
                self.run(self.machine.close)
                self.run(self.loop.shutdown_asyncgens)
            finally:
                self.loop.call_soon_threadsafe(self.loop.stop)
                self.thread.join()
                self.loop.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


class Shops:
    """Opens a machine, always at the same place. ``applied`` counts the calls of ``apply``, also those of replays."""

    def __init__(self, api, kind, place, directory):
        self.is_blocking, self.is_local, self.has_records = api == "blocking", place == "directory", kind == "records"
        self.gate = Gate()
        self.location = directory if self.is_local else GatedStore(self.gate)
        self.kind = {"registry": REGISTRY} if self.has_records else {"codec": Unnumbered(Payment)}
        self.applied = 0

    def __call__(self, apply=careless, initial=None, **options):
        def counted(state, event):
            self.applied += 1
            return apply(state, event)

        options |= self.kind
        if not self.has_records:
            options.setdefault("state_codec", None)  # ``Unnumbered`` is a codec of our own, which might encrypt
        if self.is_local:
            options.setdefault("fs", GatedDisk(self.gate))
        new = wal.StateMachine if self.is_blocking else InLoop
        return new(self.location, counted, Shop() if initial is None else initial, **options)

    def reader(self, apply=careless, initial=None, **options):
        initial = Shop() if initial is None else initial
        return wal.StateReader(self.location, apply, initial, **{"version": 0} | self.kind | options)

    def stored(self, *arguments, **options):
        with self(*arguments, **options) as shop:
            return shop.state

    def flip(self, marker):
        """Damage the segment or the object that has these bytes. A second call undoes that."""
        changed = marker[:-1] + bytes([marker[-1] ^ 1])

        def swap(data):
            return data.replace(marker, changed) if marker in data else data.replace(changed, marker)

        if self.is_local:
            for file in self.location.glob("*.wal"):
                with file.open("r+b") as opened:
                    opened.seek(1)  # Windows has a lock on the first byte
                    data = swap(opened.read())
                    opened.seek(1)
                    opened.write(data)
        else:
            series = self.location.series("log")
            [(number, data)] = [(number, data) for number, data in series.objects(1) if swap(data) != data]
            series.delete([number])
            series.create(number, swap(data))

    def remove_snapshots(self):
        if self.is_local:
            for file in self.location.glob("*.snap"):
                file.unlink()
        else:
            series = self.location.series("snapshots")
            series.delete([*series.numbers()])


QUICK_FORMS = {
    ("blocking", "records", "directory"),
    ("blocking", "values", "store"),
    ("asyncio", "values", "directory"),
    ("asyncio", "records", "store"),
}
"""Any two choices meet in one of these. The other forms are slow tests."""


def _forms(*places):
    forms = [(api, kind, each) for api in ("blocking", "asyncio") for kind in ("records", "values") for each in places]
    slow = pytest.mark.slow(everywhere=True)
    params = [pytest.param(form, marks=() if form in QUICK_FORMS else slow) for form in forms]
    return {"params": params, "ids": "-".join}


@pytest.fixture(**_forms("directory", "store"))
def shops(request, memory):
    return Shops(*request.param, memory / "log")


@pytest.fixture(**_forms("directory"))
def local_shops(request, memory):
    return Shops(*request.param, memory / "log")


@pytest.fixture(**_forms("store"))
def remote_shops(request):
    return Shops(*request.param, None)
