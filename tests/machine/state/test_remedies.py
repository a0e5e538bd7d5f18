"""A state that can have no snapshot is reported by ``verify``, with the field and the remedy."""

import pickle
import re
from collections import Counter, defaultdict, deque
from dataclasses import dataclass, field, make_dataclass
from datetime import datetime, timedelta, timezone
from enum import Enum
from typing import Any

import pydantic
import pytest

import wal
from support.shops import careless, order
from wal._machine.state.default_codec import StateCodec


@dataclass
class Booking:
    guest: str


@dataclass
class Hall:
    at: datetime | None = None
    counts: dict[str, int] = field(default_factory=dict)
    notes: Any = None


@dataclass
class Tally:
    counts: Counter[str] | None = None


def twice(hall):
    hall.notes = [hall.counts]


def cycle(hall):
    hall.notes = []
    hall.notes.append(hall.notes)


LOCAL = datetime(2026, 1, 1, tzinfo=timezone(timedelta(hours=1)))
CASES = [
    ({}, lambda seats: seats.update(A1=Booking("ada")), r"dict\[\.\.\.\] .* annotated field of a dataclass"),
    ([], lambda seats: seats.append((1, 2)), r"list\[\.\.\.\] .* annotated field of a dataclass"),
    (Hall(), lambda hall: setattr(hall, "at", LOCAL), r"Hall\.at .* Convert it to UTC"),
    (Hall(), lambda hall: setattr(hall, "counts", Counter("a")), r"Hall\.counts .* Use a plain dict"),
    (Tally(), lambda tally: setattr(tally, "counts", Counter("a")), r"\$\.counts.* Use a plain dict"),
    (Hall(), lambda hall: setattr(hall, "notes", {1}), r"Hall\.notes .* annotation of that field"),
    (Hall(), lambda hall: hall.counts.update(a="b"), r"\$\.counts.* annotation of that field"),
    (Hall(), lambda hall: hall.counts.update(a=2**70), r"at Hall\.counts\[\.\.\.\]\. .*state_codec="),
    (Hall(), lambda hall: setattr(hall, "notes", [1, 1j]), r"at Hall\.notes\[\.\.\.\]\. Store it as a dataclass"),
    (Hall(), twice, r"refer to it by key. It is at Hall\.counts and Hall\.notes\[\.\.\.\]"),
]


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("initial", "change", "message"), CASES)
@pytest.mark.parametrize("rebuild", [False, True])
def test_the_warning_and_the_logged_error_name_the_field_and_the_remedy(
    memory, caplog, initial, change, message, rebuild
):
    with wal.StateMachine(memory, lambda state, _: change(state), initial) as machine:
        machine.update(b"")
        assert re.search(message, caplog.text)
        with pytest.warns(RuntimeWarning, match=f"can have no snapshot.*{message}"):
            machine.verify(rebuild=rebuild)
        with pytest.raises(wal.RecordTypeError, match=message):
            machine.snapshot()


class Plain:
    pass


@dataclass(frozen=True)
class Seat:
    row: int = 1


@dataclass(frozen=True)
class Box(Seat):
    pass


@dataclass
class Stock:
    count: int = 0

    def __post_init__(self):
        assert self.count >= 0


class Model(pydantic.BaseModel):
    first: int = 0
    second: Any = None


def holding(annotation, value):
    return make_dataclass("State", [("sound", dict[Seat, int]), ("held", annotation)])({Seat(): 1}, value)


def changed(value, **attributes):
    vars(value).update(attributes)
    return value


def all_linked():
    halls = [Hall() for _ in range(30)]
    return [changed(hall, notes=[*halls]) for hall in halls]


REFUSED = [
    (Plain, "Plain cannot be stored. Make it a dataclass"),
    (deque, "deque cannot be stored. Use a list"),
    (defaultdict, "defaultdict cannot be stored. Use a plain dict"),
    (lambda: {Seat(): 1}, "has a Seat as a key.* annotated field of a dataclass"),
    (lambda: holding(dict, {(Seat(), 1): 1}), r"State\.held has a Seat as a key.* annotation of that field"),
    (lambda: holding(dict, {Plain(): 1}), r"State\.held\. Use strings"),
    (lambda: holding(deque[int], deque()), r"State\.held\. Use a list"),
    (lambda: holding(deque[int], deque([1])), r"State\.held\. Use a list"),
    (lambda: holding(Plain, Plain()), r"State\.held\. Store it as a dataclass"),
    (lambda: holding(list[Seat], [Box()]), r"State\.held\[\.\.\.\] .* Annotate the field with a union"),
    (lambda: holding(str | datetime, ""), r"annotation of State\.held"),
    (lambda: holding(Enum("Size", {"A4": (210, 297)}), None), r"enum in State\.held only strings"),
    (lambda: holding(Stock, changed(Stock(), count=-1)), r"State\.held fails.* must accept the values"),
    (lambda: holding(Stock, changed(Stock(), extra=1)), r"State\.held\.extra .* Give it an annotation"),
    (lambda: holding(list[Stock], [Stock()] * 2), r"by key. It is at State\.held\[\.\.\.\]"),
    (lambda: holding(list[Hall], all_linked()), r"State\.held\[\.\.\.\]\.notes\[\.\.\.\] leads into a cycle.* by key"),
    (lambda: Model(second=Plain()), r"Model\.second\. Store it as a dataclass"),
]


@pytest.mark.parametrize(("make", "message"), REFUSED)
def test_a_refusal_names_the_field_the_plain_fix_and_pickle_with_its_condition(memory, make, message):
    with pytest.raises(wal.RecordTypeError, match=rf"(?s){message}.*state_codec=wal\.Pickle\(\), if you trust"):
        wal.StateMachine(memory, careless, make())


def test_a_cycle_is_explained_too(memory):
    with wal.StateMachine(memory, lambda hall, _: cycle(hall), Hall()) as machine:
        machine.update(b"")
        with pytest.raises(wal.RecordTypeError, match="without cycles"):
            machine.snapshot()


def test_every_form_warns_its_caller_also_for_a_large_state(shops):
    def apply(shop, event):
        careless(shop, event)
        shop.balances = Counter(shop.balances)

    with shops(apply) as shop:
        shop.update(order(1, "a" * 1_100_000))
        with pytest.warns(RuntimeWarning, match="can have no snapshot") as warned:
            shop.verify()
    assert warned[0].filename.endswith(("test_remedies.py", "shops.py"))


def test_a_state_that_its_own_codec_refuses_is_a_warning(memory):
    with wal.StateMachine(memory, lambda state, _: state.append(lambda: 1), [], state_codec=pickle) as machine:
        machine.update(b"")
        with pytest.warns(RuntimeWarning, match="can have no snapshot"):
            machine.verify()


@dataclass
class Hungry:
    """Memory runs out while it is decoded."""

    def __post_init__(self):
        raise MemoryError

    def __reduce__(self):
        return Hungry, ()


class HungryToPickle:
    def __reduce__(self):
        raise MemoryError


def test_a_lack_of_memory_is_not_blamed_on_the_class():
    hungry = object.__new__(Hungry)
    calls = [
        (wal.Pickle().encode, HungryToPickle()),
        (wal.Pickle().encode, hungry),
        (StateCodec(hungry).encode, hungry),
        (StateCodec(hungry).convert, {}),
        (wal.JSON(Hungry).encode, hungry),
        (wal.JSON(Hungry).decode, b'{"Hungry":{}}'),
    ]
    for function, argument in calls:
        with pytest.raises(MemoryError):
            function(argument)
