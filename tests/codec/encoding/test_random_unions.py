"""Unions of seeded classes come back the same, and each shortcut for them agrees with the plain path."""

import json
import random
from collections import Counter
from contextlib import suppress
from functools import partial

import msgspec
import pydantic
import pytest

import wal
from support.random_classes import assert_same
from support.random_unions import OUTER_KINDS, RandomUnions
from wal._codec.json import plan_of
from wal._machine.state.default_codec import StateCodec

pytestmark = [
    pytest.mark.proof,
    pytest.mark.parametrize("kind", OUTER_KINDS),
    pytest.mark.filterwarnings("ignore:.* stores its fields by position"),
    pytest.mark.filterwarnings("ignore:.* does not pass its validation"),
]


@pytest.fixture
def samples(kind, effort):
    """Some values of each seeded class that holds a union with names."""

    def generate():
        for seed in range(effort(quick=16, full=300, deep=3000)):
            classes = RandomUnions(random.Random(f"{kind} {seed}"))
            try:
                record = classes.record(kind, depth=1 + seed % 2)
                if not plan_of(record.annotation).shape.holds_names:
                    continue
            except TypeError, NameError, pydantic.PydanticUserError:  # includes RecordTypeError
                continue
            values = []
            for classes.oddness in [0] * 4 + [0.05] * 6:
                with suppress(TypeError):  # an odd value is not hashable
                    values.append(record.make())
            yield values

    return generate()


def encoded(encode, value):
    """Return ``None`` for a value that is refused, or stored only with a warning about what it loses."""
    try:
        return encode(value)
    except wal.RecordTypeError:
        return None
    except RuntimeWarning as warning:  # an error in tests
        assert "will not remember whether" in str(warning) or "gets its default" in str(warning)
        return None


def test_a_record_with_unions_comes_back_the_same_or_is_refused(samples):
    counts = Counter()
    for values in samples:
        codec, plan = wal.JSON(type(values[0])), plan_of(type(values[0]))
        accepted = []
        for value in values:
            body = encoded(partial(plan.dump_checked, read=plan.read, drift=codec._drift), value)
            assert encoded(codec.encode, value) == (body and plan.start + body + b" }")
            accepted += [(value, plan.start + body + b" }")] if body else []
            counts.update(["accepted" if body else "refused"])
        datas = [data for _, data in accepted]
        assert codec.encode_many([value for value, _ in accepted]) == datas
        for (value, data), back in zip(accepted, codec.decode_many(datas), strict=True):
            assert_same(value, back)
            assert_same(value, codec.decode(data))
    assert min(counts["accepted"], counts["refused"]) > 5


def test_a_state_with_unions_comes_back_the_same_or_is_refused(samples):
    counts = Counter()
    for values in samples:
        try:
            codec = StateCodec(values[0])
        except wal.RecordTypeError:
            continue
        for value in values:
            data = encoded(partial(codec.encode, checks_types=False), value)
            assert encoded(codec.encode, value) == data
            counts.update(["accepted" if data else "refused"])
            if data:
                state, changes = codec.load(data)
                assert changes == []
                assert_same(value, state, is_state=True)
                assert_same(value, codec._decode(data), is_state=True)  # each member through its codec
    assert min(counts["accepted"], counts["refused"]) > 5


def test_a_member_is_stored_as_a_record_of_its_own_would_be(kind, effort):
    compared = 0
    for seed in range(effort(quick=12, full=300, deep=3000)):
        classes = RandomUnions(random.Random(f"member {kind} {seed}"))
        try:
            one, other = classes.record(kind, depth=1), classes.record("dataclass", depth=0)
            outer = classes.define("dataclass", {"items": list[one.annotation | other.annotation]}, {}, None)
            codecs, member = (wal.JSON(one.annotation), wal.JSON(outer), StateCodec(outer(items=[]))), one.make()
        except TypeError, NameError, pydantic.PydanticUserError:
            continue
        if not plan_of(outer).shape.holds_names:  # msgspec can tell an array from an object
            continue
        alone = encoded(codecs[0].encode, member)
        in_record, in_state = (encoded(each.encode, outer(items=[member])) for each in codecs[1:])
        if alone and in_record:
            assert json.loads(in_record)[outer.__name__]["items"] == [json.loads(alone)]
        if alone and in_state:
            assert json.dumps(msgspec.msgpack.decode(in_state)["items"]) == json.dumps([json.loads(alone)])
            compared += 1
    assert compared > 2
