"""A record whose own ``marshal`` loses information is refused. A float that it only rounds gets a warning."""

import json
import os
import struct
import traceback
from array import array
from collections import deque
from dataclasses import dataclass, field

import pydantic
import pytest

import wal
from wal import NEXT


def order_class(default, *, is_stored=False, compare=True, nonce=0):
    """Return an entry class with the field ``extra``, which its format omits by default."""

    @dataclass
    class Order(wal.LogEntry):
        index: int
        extra: object = field(default_factory=lambda: default, compare=compare)

        def marshal(self):
            return os.urandom(nonce) + json.dumps([self.index, *([self.extra] if is_stored else [])]).encode()

        @classmethod
        def unmarshal(cls, data):
            return cls(*json.loads(data[nonce:]))

    return Order


@dataclass(frozen=True)
class Point:
    x: float = 0.0


def save_one(path, entry):
    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=type(entry))) as log:
        log.save(None, [entry])
        return log.entry(1)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("remedy", [{"is_stored": True}, {"compare": False}])
def test_the_advice_for_an_omitted_field_works(place, remedy):
    log = place.open(registry=wal.RecordRegistry(entry=(cls := order_class(0))))
    for _ in range(2):
        with place.refuses(r"Order.extra would be read back as 0.*Check marshal.*compare=False", wal.RecordTypeError):
            log.save(None, [cls(NEXT), cls(NEXT, 5)])
    assert log.save(None, [cls(NEXT)]) == range(1, 2)
    log = place.open(registry=wal.RecordRegistry(entry=(cls := order_class(0, **remedy))))
    log.save(None, [cls(NEXT, 5)])
    assert log.entries() == [cls(1), cls(2, 5)]


@pytest.mark.parametrize("nonce", [0, 8], ids=["plain", "encrypted"])
@pytest.mark.parametrize(
    ("default", "value"),
    [
        ("", "note"),
        (None, 0.5),
        (0.0, 0.25),
        (0.0, 5.0),
        (1.0, 1.19),
        (0, 0.5),
        ((0.0, 0.0), (0.5, 0.5)),
        (Point(), Point(0.5)),
        (deque(), deque([1])),
    ],
)
def test_an_omitted_value_of_any_type_is_refused(path, default, value, nonce):
    with pytest.raises(wal.RecordTypeError, match=r"Order\.extra"):
        save_one(path, order_class(default, nonce=nonce)(NEXT, value))


@pytest.mark.parametrize("base", [wal.HardState, wal.Snapshot])
def test_a_hard_state_and_a_marker_are_checked_too(place, base):
    @dataclass
    class Lossy(base):
        index: int = 0
        committed: int = 0
        total: int = 0

        def marshal(self):
            return struct.pack("<QQ", self.index, self.committed)

        @classmethod
        def unmarshal(cls, data):
            return cls(*struct.unpack("<QQ", data))

    log = place.open(registry=wal.RecordRegistry(**{"state" if base is wal.HardState else "snapshot": Lossy}))
    save = log.save_state if base is wal.HardState else log.save_snap
    with place.refuses(r"Lossy\.total", wal.RecordTypeError):
        save(Lossy(1, 1, 7))
    save(Lossy(1, 1))


def test_a_subclass_that_comes_back_as_its_parent_is_refused_until_it_is_registered(place):
    parent = order_class(0)

    class Refund(parent):
        pass

    log = place.open(registry=wal.RecordRegistry(entry=parent))
    with place.refuses("would be read back as Order. Register the subclass", wal.RecordTypeError):
        log.save(None, [Refund(NEXT)])
    (log := place.open(registry=wal.RecordRegistry(entry=Refund))).save(None, [Refund(NEXT)])
    assert log.entries() == [Refund(1)]


def reading_class(step):
    @dataclass
    class Reading(wal.LogEntry):
        index: int
        place: Point
        offset: float = 0.0  # not stored

        def marshal(self):
            return struct.pack("<Qi", self.index, round(self.place.x / step))

        @classmethod
        def unmarshal(cls, data):
            index, steps = struct.unpack("<Qi", data)
            return cls(index, Point(steps * step))

    return Reading


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("step", "value", "back"), [(0.5, 21.3, 21.5), (0.5, 0.1, 0.0), (60, 20.0, 0)])
def test_a_rounded_float_is_saved_with_one_warning_whatever_its_size(place, step, value, back):
    log = place.open(registry=wal.RecordRegistry(entry=(cls := reading_class(step))))
    with pytest.warns(RuntimeWarning, match=r"Reading is stored rounded: Reading\.place\.x") as caught:
        log.save(None, [cls(NEXT, Point(value))] * 2)
    assert (len(caught), log.entry(2)) == (1, cls(2, Point(back)))


def test_a_truncated_float_is_refused_with_advice_that_works(tmp_path):
    def price_class(to_cents):
        @dataclass
        class Price(wal.LogEntry):
            index: int
            dollars: float

            def marshal(self):
                return struct.pack("<Qi", self.index, to_cents(self.dollars * 100))

            @classmethod
            def unmarshal(cls, data):
                index, cents = struct.unpack("<Qi", data)
                return cls(index, cents / 100)

        return Price

    with pytest.raises(wal.RecordTypeError, match=r"as 0\.57, not as 0\.58\. .* use round\(x \* 100\)"):
        save_one(tmp_path / "truncated", price_class(int)(NEXT, 0.58))
    assert save_one(tmp_path / "rounded", price_class(round)(NEXT, 0.58)).dollars == 0.58


def test_a_lost_index_is_refused_although_eq_ignores_it(path):
    @dataclass
    class Put(wal.LogEntry):
        key: str
        index: int = field(default=0, compare=False)

        def marshal(self):
            return self.key.encode()

        @classmethod
        def unmarshal(cls, data):
            return cls(data.decode())

    with pytest.raises(wal.RecordTypeError, match=r"Put\.index.* marshal must store it") as caught:
        save_one(path, Put("a", 1))
    assert "compare=False" not in str(caught.value)


def test_a_rounded_float_does_not_excuse_an_omitted_one(path):
    with pytest.raises(wal.RecordTypeError, match=r"Reading\.offset"):
        save_one(path, reading_class(0.5)(NEXT, Point(21.3), 0.25))


def test_an_array_of_rounded_floats_is_saved_with_a_warning(path):
    @dataclass
    class Vector(wal.LogEntry):
        index: int
        values: array

        def marshal(self):
            return struct.pack(f"<Q{len(self.values)}f", self.index, *self.values)

        @classmethod
        def unmarshal(cls, data):
            return cls(int.from_bytes(data[:8], "little"), array("d", struct.unpack_from("<2f", data, 8)))

    with pytest.warns(RuntimeWarning, match="stored rounded"):
        assert save_one(path, Vector(NEXT, array("d", [0.1, 0.5]))).values[1] == 0.5


def test_swapped_floats_are_refused(path):
    @dataclass
    class Shift(wal.LogEntry):
        index: int
        start: float
        end: float

        def marshal(self):
            return struct.pack("<Qdd", self.index, self.end, self.start)

        @classmethod
        def unmarshal(cls, data):
            return cls(*struct.unpack("<Qdd", data))

    with pytest.raises(wal.RecordTypeError, match=r"Shift\.start"):
        save_one(path, Shift(NEXT, 1_800_000_000.0, 1_800_000_000.5))


class Table:
    def __init__(self):
        self._cache = None


class Report(wal.LogEntry):
    """It has no ``==``, and its format omits the title."""

    def __init__(self, index, title=""):
        self.index, self.table, self.title = index, Table(), title

    def marshal(self):
        return b"%d" % self.index

    @classmethod
    def unmarshal(cls, data):
        return cls(int(data))


def test_a_private_cache_is_no_loss_and_hides_none(tmp_path):
    report = Report(NEXT)
    report.table._cache = "filled"
    assert save_one(tmp_path / "cached", report).index == 1
    report.title = "lost"
    with pytest.raises(wal.RecordTypeError, match=r"Report\.title"):
        save_one(tmp_path / "titled", report)


def test_an_error_of_pydantic_in_unmarshal_shows_no_other_field(path):
    class Login(pydantic.BaseModel):
        index: int
        password: str

    class StrictLogin(Login):
        user: str

    @dataclass
    class Wrapped(wal.LogEntry):
        index: int
        password: str
        model = Login

        def marshal(self):
            return json.dumps(vars(self)).encode()

        @classmethod
        def unmarshal(cls, data):
            return cls(**dict(cls.model.model_validate_json(data)))

    save_one(path / "old", entry := Wrapped(NEXT, "hunter2"))
    Wrapped.model = StrictLogin
    with pytest.raises(wal.RecordTypeError, match="unmarshal cannot read") as saving:
        save_one(path / "new", entry)
    with pytest.raises(wal.RecordDecodeError) as reading:
        wal.read_wal(path / "old", registry=wal.RecordRegistry(entry=Wrapped))
    for caught in saving, reading:
        assert "hunter2" not in "".join(traceback.format_exception(caught.value))
