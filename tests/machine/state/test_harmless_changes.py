"""A snapshot opens after a change that loses nothing, and is still refused after a similar one that does."""

from typing import Literal, TypedDict

import pydantic
import pytest

import wal
from support.machines import nothing
from support.shops import order

PICKLE = {"state_codec": wal.Pickle()}

SETS = "def __init__(self): self.limit = 3"
SETS_PRIVATE = "def __init__(self): self.__limit = 3"
DECLARES = f"limit: int\n {SETS}"
SLOT = f"__slots__ = 'n', 'limit'\n {SETS}"
DROPS = "def __setstate__(self, fields): pass"
PROPERTY = f"limit = property(lambda self: 0, lambda self, value: None)\n {SETS}"


@pytest.fixture
def define(monkeypatch):
    def define(body):
        exec(f"class Usage:\n n: int\n {body}", namespace := {"__name__": __name__})
        monkeypatch.setitem(globals(), "Usage", namespace["Usage"])
        return namespace["Usage"]()

    return define


@pytest.mark.parametrize(
    ("before", "after", "attributes"),
    [
        ("limit: int = 3", "pass", {}),
        ("limit: int = 3", DROPS, {}),
        ("limit: int = 3", PROPERTY, {}),
        (DECLARES, SETS, {"limit": 3}),
        (DECLARES, "limit = 0", {"limit": 3}),
        (SLOT, SETS, {"limit": 3}),
        (f"__limit: int\n {SETS_PRIVATE}", SETS_PRIVATE, {"_Usage__limit": 3}),
    ],
)
def test_a_pickled_class_may_lose_an_annotation(define, recwarn, before, after, attributes):
    data = wal.Pickle().encode(define(before))
    define(after)
    assert vars(wal.Pickle().decode(data)) == attributes
    assert not recwarn


@pytest.mark.parametrize("before", [DECLARES, SLOT])
@pytest.mark.parametrize("after", ["pass", DROPS, PROPERTY, "def limit(self): pass"])
def test_a_pickled_class_may_not_lose_a_value(define, before, after):
    data = wal.Pickle().encode([define(before)])
    define(after)
    with pytest.warns(RuntimeWarning, match="Usage.limit is gone"):
        wal.Pickle().decode(data)


def test_a_machine_opens_without_a_constant_but_not_without_a_value(shops, define):
    def apply(usage, event):
        usage.n, usage.words = event.cents, ["RETRIES"]  # only the name of an attribute counts

    with shops(apply, define(f"RETRIES: int = 3\n {DECLARES}"), **PICKLE) as machine:
        machine.update(order(5))
        machine.snapshot()
    assert shops.stored(nothing, define(DECLARES), **PICKLE).n == 5
    with pytest.raises(wal.RecordTypeError, match=r"other fields: Usage.limit is gone\."):
        shops(nothing, define("pass"), **PICKLE)


class Free(pydantic.BaseModel):
    kind: Literal["free"] = "free"


class Paid(pydantic.BaseModel):
    kind: Literal["paid"] = "paid"


class Address(TypedDict, total=False):
    city: str


class LongAddress(Address, total=False):
    street: str


def tenant(settings, address):
    class Quotas(pydantic.RootModel[dict[str, int]]):
        def model_post_init(self, context):
            self.root = dict(settings)

    class Tenant(pydantic.BaseModel):
        plan: Free | Paid = Free()
        limits: dict[str, int] = {}
        quotas: Quotas = Quotas({})
        addresses: list[address] = []

        def model_post_init(self, context):
            self.limits = dict(settings)

    return Tenant()


def test_a_derived_dict_may_lose_a_key_and_a_typed_dict_may_not(shops):
    def move(state, event):
        state.addresses = [{"city": "Oslo", "street": "Storgata"}]

    with shops(move, tenant({"upload": 1, "export": 2}, LongAddress)) as machine:
        machine.update(order())
        machine.snapshot()
    state = shops.stored(nothing, tenant({"upload": 1}, LongAddress))
    assert state.limits == state.quotas.root == {"upload": 1} and state.addresses[0]["street"] == "Storgata"
    with pytest.raises(wal.RecordTypeError, match="a key is dropped"):
        shops(nothing, tenant({"upload": 1}, Address))
