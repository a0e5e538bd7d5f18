"""``wal.Pickle`` reports a class that has changed or moved, and never shifts its values."""

import subprocess
import sys
from collections import namedtuple
from dataclasses import make_dataclass
from enum import Enum
from importlib import import_module
from typing import ClassVar

import attrs
import msgspec
import pydantic
import pytest

import wal
from support.shops import order


def plain(**namespace):
    def initialize(self, **values):
        for name, value in values.items():
            setattr(self, name, value)

    return type("Account", (), {"__init__": initialize, **namespace})


BY_NAME = {
    "dataclass": lambda names: make_dataclass("Account", names),
    "attrs": lambda names: attrs.make_class("Account", names, slots=True),
    "pydantic": lambda names: pydantic.create_model("Account", **dict.fromkeys(names, (int, 0))),
    "keyword Struct": lambda names: msgspec.defstruct("Account", [(name, int, 0) for name in names], kw_only=True),
    "annotations": lambda names: plain(__annotations__=dict.fromkeys(names, int)),
    "slots": lambda names: plain(__slots__=names),
}
BY_POSITION = {
    "frozen slots": lambda names: make_dataclass("Account", names, frozen=True, slots=True),
    "named tuple": lambda names: namedtuple("Account", names, defaults=[0]),
    "Struct": lambda names: msgspec.defstruct("Account", [(name, int, 0) for name in names]),
}
KINDS = BY_NAME | BY_POSITION | {"undeclared": lambda names: plain()}
NAMES = ["cents", "limit"]


@pytest.fixture
def define(monkeypatch):
    def define(cls):
        cls.__module__ = __name__
        monkeypatch.setitem(globals(), "Account", cls)
        return cls

    return define


@pytest.fixture
def change(define):
    def change(old, new):
        data = wal.Pickle().encode(define(old)(cents=500, limit=7))
        define(new)
        account = wal.Pickle().decode(data)
        return account.cents, account.limit

    return change


@pytest.mark.parametrize("kind", BY_NAME | BY_POSITION)
def test_a_new_field_causes_a_warning(change, kind):
    with pytest.warns(RuntimeWarning, match="other fields: Account.fee is new$"):
        assert change(KINDS[kind](NAMES), KINDS[kind]([*NAMES, "fee"])) == (500, 7)


@pytest.mark.parametrize("kind", BY_NAME)
def test_fields_that_are_stored_by_name_can_change_their_order(change, kind):
    assert change(KINDS[kind](NAMES), KINDS[kind](NAMES[::-1])) == (500, 7)


@pytest.mark.parametrize("kind", BY_POSITION)
@pytest.mark.parametrize("names", [["limit"], ["limit", "cents"], ["fee", *NAMES]])
def test_values_never_move_to_other_fields(change, kind, names):
    with pytest.raises(wal.RecordTypeError, match="by position"):
        change(KINDS[kind](NAMES), KINDS[kind](names))


@pytest.mark.parametrize("kind", [*BY_POSITION, "pydantic", "attrs"])
def test_a_class_that_is_restored_in_another_way_is_refused(change, kind):
    for other in KINDS.keys() - {kind}:
        for old, new in (kind, other), (other, kind):
            with pytest.raises(wal.RecordTypeError, match="Account has changed"):
                change(KINDS[old](NAMES), KINDS[new](NAMES))


def test_an_enum_can_grow_but_its_members_never_turn_into_others(define):
    data = wal.Pickle().encode(define(Enum("Account", "NEW PAID CLOSED")).PAID)
    assert define(Enum("Account", "NEW PAID CLOSED HELD")).PAID is wal.Pickle().decode(data)
    for members in "NEW HELD PAID CLOSED", "NEW CLOSED":
        define(Enum("Account", members))
        with pytest.raises(wal.RecordTypeError, match="their old values"):
            wal.Pickle().decode(data)


def test_new_class_variables_and_first_declarations_cause_no_warning(change):
    annotations = dict.fromkeys(NAMES, int) | {"one": ClassVar[int], "other": "typing.ClassVar[int]"}
    assert change(KINDS["dataclass"](NAMES), plain(__annotations__=annotations)) == (500, 7)
    assert change(plain(), KINDS["dataclass"](NAMES)) == (500, 7)


def test_a_machine_warns_once_of_a_new_field_and_needs_an_upgrade_for_a_removed_one(shops, define):
    old = define(make_dataclass("Account", ["dollars"]))
    with shops(lambda *_: old(5), old(0), state_codec=wal.Pickle()) as machine:
        machine.update(order())
        machine.snapshot()
    wider = define(make_dataclass("Account", ["dollars", ("cents", int, 0)]))
    with pytest.warns(RuntimeWarning, match="Account.cents is new.*version=") as warned:
        with shops(None, wider(0), state_codec=wal.Pickle()) as machine:
            machine.verify()
    assert len(warned) == 1
    new = define(make_dataclass("Account", [("cents", int, 0)]))
    with pytest.raises(wal.RecordTypeError, match=r"Account.dollars is gone, Account.cents is new.*version="):
        shops(None, new(), state_codec=wal.Pickle())
    upgrades = {0: lambda account: new(100 * account.dollars)}
    assert shops.stored(None, new(), state_codec=wal.Pickle(), version=1, upgrades=upgrades) == new(500)


def test_a_class_that_has_moved_is_named(define):
    data = wal.Pickle().encode(define(plain())())
    del globals()["Account"]
    with pytest.raises(wal.RecordTypeError, match=r"Account cannot be imported.*under its old name"):
        wal.Pickle().decode(data)


def test_the_script_is_not_imported_a_second_time(tmp_path, monkeypatch):
    script = tmp_path / "corner_shop.py"
    script.write_text("class Shop: pass")
    monkeypatch.syspath_prepend(tmp_path)
    data = wal.Pickle().encode(import_module("corner_shop").Shop())
    del sys.modules["corner_shop"]
    assert type(wal.Pickle().decode(data)) is sys.modules.pop("corner_shop").Shop
    monkeypatch.setattr(sys.modules["__main__"], "__file__", str(script), raising=False)
    with pytest.raises(wal.RecordTypeError, match="now runs as a script"):
        wal.Pickle().decode(data)
    assert "corner_shop" not in sys.modules


def test_the_class_object_is_no_sentinel():
    codec = wal.Pickle()
    assert codec.decode(codec.encode({"note": object})) == {"note": object}
    with pytest.raises(wal.RecordTypeError, match="sentinel"):
        codec.encode({"note": object, "missing": [object()]})


class Limit(msgspec.Struct):
    amount: "OnlyForTypeCheckers" = None  # noqa: F821


class KeywordLimit(Limit, kw_only=True):
    note: str = ""


@pytest.mark.parametrize(("cls", "form"), [(Limit, b'["arguments"'), (KeywordLimit, b'["names"')])
def test_a_struct_whose_annotations_cannot_be_resolved_is_stored(cls, form):
    assert wal.Pickle().decode(data := wal.Pickle().encode(cls(5))) == cls(5)
    assert form in data


def run_python(directory, *arguments):
    return subprocess.run([sys.executable, *arguments], cwd=directory, capture_output=True, text=True, check=True)


SCRIPT = """
import dataclasses, sys, wal

@dataclasses.dataclass
class Visits:
    {field}: int = 0

def save():
    with open("state", "wb") as file:
        file.write(wal.Pickle().encode(Visits(3)))

if __name__ == "__main__" and sys.argv[1] == "save":
    import multiprocessing
    multiprocessing.get_context("spawn").Process(target=save).start()
elif __name__ == "__main__":
    with open("state", "rb") as file:
        print(wal.Pickle().decode(file.read()), "__mp_main__" in sys.modules)
"""


@pytest.mark.slow
def test_a_script_loads_what_it_has_saved_in_a_spawned_process(tmp_path):
    (script := tmp_path / "script.py").write_text(SCRIPT.format(field="count"))
    run_python(tmp_path, script, "save")
    assert b"__mp_main__" in (tmp_path / "state").read_bytes()
    assert run_python(tmp_path, script, "load").stdout.split() == ["Visits(count=3)", "False"]
    script.write_text(SCRIPT.format(field="total"))
    assert "Visits.count is gone, Visits.total is new" in run_python(tmp_path, script, "load").stderr


PARENT = """
import sys, types
shapes = sys.modules["native_parent.shapes"] = types.ModuleType("native_parent.shapes")
shapes.Point = type("Point", (), {"__module__": "native_parent.shapes"})
"""


def test_a_submodule_that_its_parent_registers_is_imported(tmp_path, monkeypatch):
    def forget():
        del sys.modules["native_parent"], sys.modules["native_parent.shapes"]

    (tmp_path / "native_parent.py").write_text(PARENT)
    monkeypatch.syspath_prepend(tmp_path)
    data = wal.Pickle().encode(import_module("native_parent").shapes.Point())
    forget()
    assert type(wal.Pickle().decode(data)) is sys.modules["native_parent.shapes"].Point
    forget()
    with pytest.raises(wal.RecordTypeError, match=r"native_parent\.shades\.Point cannot be imported"):
        wal.Pickle().decode(data.replace(b".shapes", b".shades"))
    forget()


def test_a_machine_refuses_a_new_field_in_a_class_that_is_pickled_by_position(memory, define):
    old = define(make_dataclass("Account", ["dollars"], frozen=True, slots=True))
    with wal.StateMachine(memory, lambda *_: old(5), old(0), state_codec=wal.Pickle()) as machine:
        machine.update(b"")
        machine.snapshot()
    new = define(make_dataclass("Account", ["dollars", ("cents", int, 0)], frozen=True, slots=True))
    with pytest.raises(wal.RecordTypeError, match=r"Account.cents is new.*version="):
        wal.StateMachine(memory, lambda *_: new(5), new(0), state_codec=wal.Pickle())
    with wal.StateMachine(memory, lambda *_: new(5), new(0), state_codec=wal.Pickle(), version=1) as machine:
        assert machine.state == new(5)
