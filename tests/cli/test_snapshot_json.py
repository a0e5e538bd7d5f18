"""A snapshot is converted to JSON in parts. The result must not depend on their size, and must fit in memory."""

import json
import math
import random
import tracemalloc
from datetime import UTC, datetime

import msgspec
import pytest

from wal._backup.record_indexes import RecordIndexes
from wal._cli.snapshots import to_json
from wal._cli.snapshots.to_json import from_json, from_msgpack

encode = msgspec.msgpack.encode


def parsed(texts):
    text = "".join(texts)
    assert text.isascii() and text.isprintable()
    return json.loads(text, parse_constant=pytest.fail)


def random_value(rng, depth=3):
    length = rng.choice([0, 1, 2, 3, 15, 16])
    match rng.randrange(4 if depth else 2):
        case 0:
            return rng.choice([None, True, False, 1.5, rng.choice([1, -1]) * (1 << rng.randrange(64))])
        case 1:
            return "".join(rng.choices('a"\\\x1b\x7fé\u202e😀', k=rng.choice([0, 1, 31, 32, 300])))
        case 2:
            return [random_value(rng, depth - 1) for _ in range(length)]
    return {rng.choice([key, "é" * key]): random_value(rng, depth - 1) for key in range(length)}


@pytest.mark.parametrize("part_bytes", [9, 50, 1 << 18])
def test_the_size_of_the_parts_changes_nothing(monkeypatch, part_bytes):
    monkeypatch.setattr(to_json, "PART_BYTES", part_bytes)
    rng = random.Random(part_bytes)
    for _ in range(40):
        value = random_value(rng)
        expected = json.loads(text := json.dumps(value, ensure_ascii=False, indent=1))
        assert parsed(from_msgpack(encode(value))) == parsed(from_json(text.encode())) == expected


def test_the_end_of_every_form_is_found():
    lengths = [0, 1, 2, 3, 4, 8, 16, 31, 32, 256, 1 << 16]
    makers = (
        bytes,
        "a".__mul__,
        [0].__mul__,
        lambda n: dict.fromkeys(range(n)),
        lambda n: msgspec.msgpack.Ext(1, bytes(n)),
    )
    numbers = [sign << bits for sign in (1, -1) for bits in range(64)]
    forms = [encode(each) for each in (None, False, True, 0.5, *numbers, *(f(n) for f in makers for n in lengths))]
    forms.append(b"\xca" + bytes(4))
    assert {form[0] for form in forms} >= {0xC0, *range(0xC2, 0xE0)}
    assert [to_json._skip(form + b"more", 0, 1, 1 << 30) for form in forms] == [*map(len, forms)]


@pytest.mark.parametrize("part_bytes", [16, 1 << 18])
def test_what_json_lacks_becomes_a_string_or_an_object(monkeypatch, part_bytes):
    monkeypatch.setattr(to_json, "PART_BYTES", part_bytes)
    day = datetime(2027, 1, 31, tzinfo=UTC)
    state = {day: [math.inf, math.nan], (1, "a"): b"text", None: bytes(20), 1.5: msgspec.msgpack.Ext(1, b"\0")}
    assert parsed(from_msgpack(encode(state))) == {
        "2027-01-31T00:00:00+00:00": ["Infinity", "NaN"],
        '[1,"a"]': {"text": "text"},
        "null": {"hex": "00" * 20},
        "1.5": {"hex": "00"},
    }
    assert parsed(from_msgpack(b"\x81" + encode({"x": 1}) + b"\x02")) == {'{"x":1}': 2}
    assert parsed(from_json(b'[NaN, "\\ud800"]')) == ["NaN", "\ud800"]


def test_the_numbers_in_json_stay_exact():
    assert [*from_json(numbers := b"[0.10000000000000000001,1e999,%d]" % 10**30)] == [numbers.decode()]


@pytest.mark.parametrize(
    "data", [b"", b'"\xff"', b"\x001", b"\x92\x01", b"\xa1\xff", b"[" * 10**6, b"\x91" * 10**6], ids=len
)
def test_other_data_is_refused(data):
    assert (from_json(data), from_msgpack(data)) == (None, None)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("form", ["marker", "JSON", "MessagePack"])
def test_a_large_state_is_never_built_as_objects(monkeypatch, form):
    monkeypatch.setattr(to_json, "PART_BYTES", 1 << 12)
    state = {"Totals": {"index": 7, "accounts": {f"account-{n}": {"cents": n} for n in range(40_000)}}}
    data = encode(state) if form == "MessagePack" else json.dumps(state).encode()
    convert = from_msgpack if form == "MessagePack" else from_json
    tracemalloc.start()
    try:
        result = RecordIndexes().marker(data) if form == "marker" else sum(text.count("{") for text in convert(data))
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert result == (7 if form == "marker" else 40_003)
    assert peak < len(data)
