"""The list of classes in a default snapshot. ``data/5.0/make.py`` describes the samples."""

from dataclasses import make_dataclass
from pathlib import Path

import pytest

import wal
from compat.released import import_script, tree, working_in, written_since

samples = import_script("5.0/make.py")

pytestmark = [pytest.mark.usefixtures("own_copy"), pytest.mark.parametrize("kind", ["local", "remote"])]

LIST = b"\xad__droppable__\xdd\0\0\0"


@pytest.fixture(scope="module", params=written_since("5.0"))
def unpacked(request):
    """Decompress the archive only once."""
    with working_in(f"{request.param}/logs.tar.xz", "release5"):
        yield Path.cwd()


def stored(name, kind):
    return b"".join(tree(f"{kind}-{name}").values())


def recover(name, kind, initial=None, **options):
    """Return the state of a machine, which must take its first event from the snapshot."""
    apply, empty = samples.MACHINES[name]

    def apply_the_second(state, amount):
        assert amount == 7
        apply(state, amount)

    location, codec = samples.place(name, kind), wal.JSON(int)
    with wal.StateMachine(location, apply_the_second, initial or empty, codec=codec, **options) as machine:
        return machine.state


def test_a_state_with_the_list_comes_from_the_snapshot(kind):
    assert b"\xdf\0\0\0\x02" + LIST + b"\x01\xda\0\x0aclass Paid\xa6outbox" in stored("shop", kind)
    assert recover("shop", kind) == samples.Shop([samples.Paid(5), samples.Paid(7)])


def test_the_list_refuses_another_version_of_a_nested_class(kind):
    paid = wal.stored_as("Paid.2")(make_dataclass("Paid", [("dollars", int)]))
    shop = make_dataclass("Shop", [("outbox", list[paid])])
    with pytest.raises(wal.RecordTypeError, match=r"holds Paid in place of Paid\.2"):
        recover("shop", kind, shop([]))


@pytest.mark.parametrize("options", [{}, {"version": 1, "upgrades": {0: dict}}], ids=["same version", "upgraded"])
def test_a_model_with_the_list_keeps_its_unset_fields(kind, options):
    assert LIST + b"\x02\xda\0\x0dclass Dollars\xda\0\x0dclass Voucher" in stored("till", kind)
    till = recover("till", kind, **options)
    assert till.payments == [samples.Dollars(amount=5), samples.Dollars(amount=7)]
    assert till.model_dump(exclude_unset=True) == {"payments": [{"amount": 5}, {"amount": 7}]}


def test_a_key_of_the_program_is_not_taken_for_the_list(kind):
    assert b"\xad__droppable__\x91\xa7class 5" in stored("notes", kind)
    assert recover("notes", kind) == {"__droppable__": ["class 5", "class 7"]}
