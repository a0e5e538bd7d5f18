"""The type check spares the default codec the round trip, and changes nothing else."""

import dataclasses
import random
from collections import Counter
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone
from math import inf
from typing import NewType

import pydantic
import pytest

import wal
from support.random_classes import KEYS, KINDS, ODD, VALID, Color, RandomClasses, assert_same
from wal._codec.classes.shapes import shape_of
from wal._codec.exactness.type_check import exactness_check
from wal._machine.state.default_codec import StateCodec


def state_class(annotation):
    @dataclasses.dataclass
    class State:
        content: annotation

    return State


def both_codecs(initial):
    """Return the codec, and one whose type check vouches for nothing."""
    unchecked = StateCodec(initial)
    unchecked._check_types = lambda states: False
    return StateCodec(initial), unchecked


def outcome(codec, state):
    """Return the bytes, or ``None`` for a refusal."""
    try:
        return codec.encode(state)
    except wal.RecordTypeError:
        return None


def compare(codec, unchecked, state):
    """Assert that both codecs treat a state alike, and return how."""
    data = outcome(codec, state)  # first, since the other codec would give the state the defaults that it lacks
    assert data == outcome(unchecked, state)
    if data is None:
        return "refused"
    assert outcome(unchecked, codec.decode(data)) == outcome(unchecked, unchecked.decode(data))
    if not codec._is_exact(state):
        return "compared"
    assert not unchecked._is_exact(state)
    assert_same(state, codec.decode(data), is_state=True)
    return "vouched"


@pytest.mark.proof
@pytest.mark.filterwarnings("ignore:.* stores its fields by position")
@pytest.mark.parametrize("kind", KINDS)
def test_the_codec_stores_and_refuses_the_same_without_the_type_check(kind, effort, count):
    counts = Counter()
    for seed in range(effort(quick=80, full=300, deep=3000)):
        classes = RandomClasses(random.Random(f"state {kind} {seed}"))
        try:
            record = classes.record(kind, depth=2)
            codecs = both_codecs(record.make())
        except TypeError, NameError, pydantic.PydanticUserError:  # includes RecordTypeError
            continue
        states = []
        for classes.oddness in [0] * 6 + [0.15] * 18:
            with suppress(TypeError):  # an odd value is not hashable
                states.append(record.make())
        counts.update(compare(*codecs, state) for state in states)
    count(**{f"states_{name}": number for name, number in counts.items()})
    assert counts["refused"] > 50
    assert counts["vouched"] > 50


@pytest.mark.proof
@pytest.mark.parametrize(
    ("types", "annotate", "wrap"),
    [
        (VALID, lambda each: each, lambda value: value),
        (KEYS, lambda each: dict[each, int], lambda value: {value: 1}),
        (KEYS, lambda each: set[each], lambda value: {value}),
    ],
    ids=["field", "key", "set"],
)
def test_the_type_check_changes_nothing_for_any_value_under_any_annotation(types, annotate, wrap):
    counts, contents = Counter(), []
    for value in ODD:
        with suppress(TypeError):  # it is not hashable
            contents.append(wrap(value))
    for each in types:
        cls = state_class(annotate(each))
        try:
            codec, unchecked = both_codecs(cls(None))
        except TypeError:  # the class cannot be stored
            continue
        counts.update(compare(codec, unchecked, state) for state in map(cls, contents) if codec._is_exact(state))
    assert counts["vouched"] > 50


@pytest.mark.parametrize(
    ("annotation", "content", "is_vouched"),
    [
        (list[float], [inf, -inf], True),
        (dict[tuple[int, str], int], {(1, "a"): 1}, True),
        (dict[NewType("UserId", int), int], {1: 1}, True),
        (set[tuple[Color, ...]], {(Color.RED,)}, True),
        (dict, {"a": {1: {(1, "a"): inf}}}, True),
        (dict, {"a": (1, "a")}, False),
        (datetime, datetime(2025, 1, 1, tzinfo=UTC), True),
        (datetime, datetime(2025, 1, 1, tzinfo=timezone(timedelta(hours=1))), False),
    ],
)
def test_the_type_check_follows_what_messagepack_stores(annotation, content, is_vouched):
    state = state_class(annotation)(content)
    assert exactness_check(shape_of(type(state), []), is_msgpack=True)([state]) is is_vouched
    assert compare(*both_codecs(state), state) == ("vouched" if is_vouched else "refused")


def test_an_infinite_float_in_a_model_is_refused():
    class State(pydantic.BaseModel):
        limit: float

    assert compare(*both_codecs(State(limit=0)), State(limit=inf)) == "refused"
