"""A program whose nested class is still plain does not read a later version of it."""

from dataclasses import make_dataclass

import pydantic
import pytest

import wal


def deposit(name=None, **upgrades):
    cls = make_dataclass("Deposit", [("amount", int)])
    return wal.stored_as(name, upgrades=upgrades)(cls) if name else cls


@pytest.fixture(params=["dataclass", "model"])
def outer(request):
    if request.param == "model":
        return lambda cls: pydantic.create_model("Marker", held=list[cls], note=(str, ""))
    return lambda cls: make_dataclass("Marker", [("held", list[cls])])


def saved(outer, cls):
    return wal.JSON(marker := outer(cls)).encode(marker(held=[cls(5)]))


def test_a_plain_class_refuses_its_later_version(outer):
    data, codec = saved(outer, deposit("Deposit.2", Deposit=dict)), wal.JSON(outer(deposit()))
    for decode in codec.decode, lambda data: codec.decode_many([saved(outer, deposit())] * 4 + [data]):
        with pytest.raises(wal.RecordTypeError, match=r"holds Deposit.2, and not Deposit"):
            decode(data)


def test_a_plain_class_reads_what_was_saved_under_its_own_name(outer):
    data, plain = saved(outer, deposit("Deposit")), deposit()
    assert [each.held for each in wal.JSON(outer(plain)).decode_many([data] * 5)] == [[plain(5)]] * 5
