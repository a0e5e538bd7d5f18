"""The promises of ``wal.JSON``, on seeded classes of every kind."""

import itertools
import random
import re
from collections import Counter
from contextlib import suppress
from functools import partial

import pydantic
import pytest

import wal
from support.random_classes import KEYS, KINDS, VALID, RandomClasses, assert_same
from wal._codec.json import plan_of

pytestmark = [
    pytest.mark.proof,
    pytest.mark.parametrize("kind", KINDS),
    pytest.mark.filterwarnings("ignore:.* stores its fields by position"),
    pytest.mark.filterwarnings("ignore:.* does not pass its validation"),
]


def samples(kind, seeds):
    """Yield a codec and some values for each seed whose class can be stored."""
    for seed in seeds:
        classes = RandomClasses(random.Random(f"{kind} {seed}"))
        try:
            record = classes.record(kind, depth=2)
            codec = wal.JSON(record.annotation)
        except TypeError, NameError, pydantic.PydanticUserError:  # includes RecordTypeError
            continue
        values = []
        for classes.oddness in [0] * 6 + [0.15] * 18:
            with suppress(TypeError):  # an odd value is not hashable
                values.append(record.make())
        yield codec, values


def encoded(encode, value):
    """Return ``None`` for a value that is refused, or stored only with a warning about what it loses."""
    try:
        return encode(value)
    except wal.RecordTypeError:
        return None
    except RuntimeWarning as warning:  # an error in tests
        assert re.search("will not remember whether|gets its default", str(warning))
        return None


def test_every_accepted_record_comes_back_the_same(kind, effort):
    counts = Counter()
    for codec, values in samples(kind, range(effort(quick=40, full=600, deep=6000))):
        accepted = [(value, data) for value in values if (data := encoded(codec.encode, value))]
        datas = [data for _, data in accepted]
        for (value, data), back in zip(accepted, codec.decode_many(datas), strict=True):
            assert_same(value, back)
            assert_same(value, codec.decode(data))
        assert codec.encode_many([value for value, _ in accepted]) == datas
        counts.update(accepted=len(accepted), refused=len(values) - len(accepted))
    assert min(counts["accepted"], counts["refused"]) > 50


def test_the_short_path_accepts_only_what_the_round_trip_does(kind, effort):
    counts = Counter()
    for codec, values in samples(kind, range(10_000, 10_000 + effort(quick=40, full=600, deep=6000))):
        plan, short = plan_of(type(values[0])), []
        for value in values:
            body, data = (
                encoded(partial(plan.dump_checked, read=plan.read, drift=codec._drift), value),
                encoded(codec.encode, value),
            )
            assert data == (body and b'{"%b":%b }' % (plan.cls.__name__.encode(), body))
            short += [value] if body and plan.is_exact([value]) else []
            if not body:
                with pytest.raises((wal.RecordTypeError, RuntimeWarning)):
                    codec.encode_many([*short, *short, value])
            counts.update(refused=not body)
        assert codec.encode_many(short) == [*map(codec.encode, short)]
        counts.update(short=len(short))
    assert counts["refused"] > 50
    assert counts["short"] > 50


def test_every_kind_of_key_comes_back_or_is_refused(kind):
    classes, accepted = RandomClasses(random.Random(0)), set()
    for key, container in itertools.product(KEYS, (dict, set)):
        with suppress(TypeError):  # the class cannot be stored
            annotation = dict[key, int] if container is dict else set[key]
            cls = classes.define(kind, {"field": annotation}, {}, None)
            codec = wal.JSON(cls)
            for each in VALID[key]:
                value = classes.instance(kind, cls, {"field": {each: 1} if container is dict else {each}}, {})
                if data := encoded(codec.encode, value):
                    assert_same(value, codec.decode(data))
                    accepted.add(key)
    assert len(accepted) > len(KEYS) / 2
