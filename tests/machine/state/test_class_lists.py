"""The list of classes in a default snapshot."""

import tracemalloc
from dataclasses import dataclass, field, make_dataclass
from functools import partial
from types import SimpleNamespace

import msgspec
import pydantic
import pytest

import wal
from support.machines import Bank, nothing
from wal._machine.state.class_lists import add_classes, split_classes
from wal._machine.state.default_codec import StateCodec

NAMES = ["class Größe", "class Paid.2"]


@pytest.mark.parametrize("keys", [0, 1, 15, 16, 70_000])
def test_the_list_is_the_first_key_of_the_map(keys):
    state = {str(number): number for number in range(keys)}
    listed = add_classes(NAMES, data := msgspec.msgpack.encode(state))
    assert [*msgspec.msgpack.decode(listed).items()] == [("__droppable__", NAMES), *state.items()]
    names, rest = split_classes(listed)
    assert names == NAMES
    assert msgspec.msgpack.decode(rest) == msgspec.msgpack.decode(data) == state


@pytest.mark.parametrize("keys", [0, 70_000])
@pytest.mark.parametrize("items", [1, 70_000])
def test_a_key_of_the_program_is_not_taken_for_the_list(keys, items):
    state = {"__droppable__": ["class Paid"] * items} | dict.fromkeys(map(str, range(keys)))
    data = msgspec.msgpack.encode(state)
    assert split_classes(data) == ([], data)
    assert msgspec.msgpack.decode(split_classes(add_classes(NAMES, data))[1]) == state


@wal.stored_as("Paid.2")
@dataclass
class Paid:
    note: bytes = b""


@dataclass
class Shop:
    outbox: list[Paid] = field(default_factory=list)


class Strict(msgspec.Struct, forbid_unknown_fields=True):
    outbox: list[Paid]


class Open(pydantic.BaseModel, extra="allow"):
    outbox: list[Paid]


class Array(msgspec.Struct, array_like=True):
    outbox: list[Paid]


def stored(path, state, **options):
    with wal.StateMachine(path, nothing, state, **options) as machine:
        machine.update(b"")
        machine.snapshot()
        machine.verify()
    return wal.Snapshotter(path).load().data


@pytest.mark.one_quick_case
@pytest.mark.parametrize("audits", [False, True])
@pytest.mark.parametrize("large_bytes", [1, 1_000_000])
@pytest.mark.parametrize("cls", [Shop, Strict, Open])
def test_neither_the_state_nor_an_upgrade_gets_the_list(memory, monkeypatch, cls, large_bytes, audits):
    def upgrade(old):
        assert [*old] == ["outbox"]
        return {**old}

    monkeypatch.setattr("wal._machine.snapshots.LARGE_BYTES", large_bytes)
    state = cls(outbox=[Paid()])
    for options in {}, {}, {"version": 1, "upgrades": {0: upgrade}}:
        data = stored(memory, state, audit_snapshots=audits, **options)
        assert msgspec.msgpack.decode(data)["__droppable__"] == ["class Paid.2"]
        with wal.StateReader(memory, nothing, cls(outbox=[]), **{"version": 0} | options) as reader:
            assert reader.peek(lambda found: found) == state


def test_a_codec_that_takes_over_from_the_default_gets_no_list(memory):
    stored(memory, state := Strict([Paid()]))
    codec = SimpleNamespace(encode=msgspec.msgpack.encode, decode=msgspec.msgpack.Decoder(Strict).decode)
    with wal.StateMachine(memory, nothing, Strict([]), state_codec=codec) as machine:
        assert machine.state == state


@pytest.mark.parametrize(
    "state",
    [
        Bank({"ada": 1}),
        Array([Paid()]),
        {"__droppable__": ["class Paid"]},
        pydantic.RootModel[dict[str, list[str] | Paid]]({"__droppable__": ["class Paid"], "first": Paid()}),
        make_dataclass("Members", [("last", Paid | Bank)])(Paid()),
    ],
    ids=["no record", "array", "dict", "RootModel", "named union"],
)
def test_other_states_have_no_list_and_keep_their_keys(memory, state):
    assert stored(memory, state) == StateCodec(state).encode(state)
    with wal.StateMachine(memory, nothing, state) as machine:
        assert machine.state == state


@pytest.mark.parametrize("audits", [False, True])
def test_the_list_adds_no_copy_of_a_snapshot_to_the_peak_memory(memory, audits):
    def peaks(path, cls):
        def apply(shop, event):
            shop.outbox += [cls(bytes(size // 100)) for _ in range(100)]

        def peak(call):
            tracemalloc.start()
            try:
                return call(), tracemalloc.get_traced_memory()[1]
            finally:
                tracemalloc.stop()

        opening = partial(wal.StateMachine, path, apply, make_dataclass("Shop", [("outbox", list[cls])])([]))
        with opening(audit_snapshots=audits) as machine:
            machine.update(b"")
            _, saving = peak(machine.snapshot)
        machine, loading = peak(opening)
        machine.close()
        return saving, loading

    size = 8_000_000
    plain = peaks(memory / "plain", make_dataclass("Paid", [("note", bytes)]))
    for without, listed in zip(plain, peaks(memory / "listed", Paid), strict=True):
        assert listed < without + size / 4
