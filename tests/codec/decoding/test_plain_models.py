"""A run of plain models is decoded once, with the values, unset fields, errors and warnings of the usual way."""

import json
import os
import random
import warnings
from collections import Counter
from contextlib import suppress
from uuid import UUID, uuid4

import pydantic
import pytest
from pydantic import BaseModel, Field, create_model

import wal
from support.random_classes import RandomModels
from wal._codec.wording.messages import forget_warnings

NEW_FIELDS = [
    (int, 0),
    (int, ...),
    (int, Field(default_factory=lambda: 7)),
    (int, Field(default_factory=os.getpid)),  # it counts as varying, but two reads can be compared
    (list[str], Field([], alias="__droppable__")),
]


def changed(cls, rng):
    """Return a later version of a model. It, or one that it contains, has lost, gained or renamed a field."""
    fields = {name: (each.annotation, each) for name, each in cls.model_fields.items() if name != "next"}
    name, config = rng.choice([*fields]), cls.model_config | rng.choice([{}] * 4 + [{"extra": "allow"}])
    inner = [key for key, (kind, _) in fields.items() if hasattr(kind, "model_fields")]
    match rng.randrange(4):
        case _ if inner and rng.random() < 0.7:
            fields[inner[0]] = changed(fields[inner[0]][0], rng), ...
        case 0:
            del fields[name]
        case 1:
            fields["renamed"] = fields.pop(name)[0], Field(None, validation_alias=rng.choice([name, None]))
        case _:
            fields["new"] = rng.choice(NEW_FIELDS)
    new = create_model(cls.__name__, __config__=config, **fields)
    return wal.stored_as(cls.__name__, droppable=[name])(new) if rng.random() < 0.2 else new


def edited(data, rng):
    """Return a record as another version of any class in it has written it, or another writer."""
    objects = []
    parsed = json.loads(data, object_hook=lambda each: objects.append(each) or each)
    target = rng.choice(objects[:-1])
    match rng.randrange(4):
        case 0:
            target.pop(rng.choice([*target, "none"]), None)
        case 1:
            target["gone"] = 1
        case 2:
            objects[-2] |= {"gone": 1, "__droppable__": ["gone"]}
    if "__unset__" in objects[-2]:
        objects[-2]["__unset__"] = objects[-2].pop("__unset__")
    return json.dumps(parsed, separators=(",", ":")).encode()[:-1] + rng.choice([b" }", b" }", b"}"])


def contents(value):
    if isinstance(value, BaseModel):
        return type(value), contents(vars(value)), value.model_extra, value.model_fields_set
    if isinstance(value, (dict, list, tuple)):
        return type(value), [*map(contents, value.items() if isinstance(value, dict) else value)]
    return repr(value)


def outcome(decode, datas):
    forget_warnings()
    with warnings.catch_warnings(record=True, action="always") as caught:
        try:
            result = contents(decode(datas))
        except wal.RecordTypeError as error:
            result = str(error)
    return result, [str(each.message) for each in caught]


def runs(rng):
    """Yield some classes, and records for them to read."""
    source = RandomModels(rng)
    inner, other = source.model(depth=rng.choice([0, 1, 2])), source.model(depth=0)
    cls, make = inner.annotation, inner.make
    if rng.random() < 0.4:
        cls = create_model("Outer", part=inner.annotation, note=(str, ""))
        make = lambda: cls.model_construct(part=inner.make())  # noqa: E731
    codec, datas, others = wal.JSON(*{cls, other.annotation}), [], []
    for found, new in [(datas, make)] * 4 + [(others, other.make)]:
        with suppress(wal.RecordTypeError):
            found.append(codec.encode(new()))
    if datas:
        yield from (([cls], run) for run in (datas, datas[:1] * 2))
        yield [*{cls, other.annotation}], datas + others
        yield from (([cls], [*datas[:number], edited(datas[-1], rng)]) for number in range(4))
        yield from (([changed(cls, rng)], datas) for _ in range(3))


@pytest.mark.filterwarnings("ignore:.* stores its fields by position")
def test_random_models_are_read_as_without_the_shortcut(effort):
    counts = Counter()
    for seed in range(effort(quick=30, full=1500, deep=15_000)):
        found = []
        with warnings.catch_warnings(action="ignore"), suppress(TypeError, NameError, pydantic.PydanticUserError):
            found += runs(random.Random(seed))
        for classes, datas in found:
            fast, plain = wal.JSON(*classes), wal.JSON(*classes)
            plain._flat_reader = None
            result, warned = expected = outcome(plain.decode_many, datas)
            assert outcome(fast.decode_many, datas) == expected, (seed, datas)
            counts["refused" if isinstance(result, str) else "warned" if warned else "read"] += 1
            with suppress(ValueError, KeyError):
                counts["at once"] += bool(fast._read_flat(datas))
    assert min(counts[each] for each in ("refused", "read", "at once")) > 20 and counts["warned"]


class Owner(BaseModel):
    name: str = ""


class Team(BaseModel):
    id: UUID = Field(default_factory=uuid4)
    owner: Owner


@pytest.mark.parametrize(
    ("stored", "problem"),
    [
        (b'"id":"00000000000000000000000000000001","owner":{"gone":1}', "has gone, which is no field of Owner"),
        (b'"owner":{}', r"lacks Team\.id, whose default would differ"),
    ],
)
def test_the_last_record_of_a_run_is_refused_for_a_loss(stored, problem):
    codec = wal.JSON(Team)
    datas = codec.encode_many([Team(owner=Owner()), Team(owner=Owner(name="ada"))])
    assert [each.owner.model_fields_set for each in codec._read_flat(datas)] == [set(), {"name"}]
    with pytest.raises(wal.RecordTypeError, match=problem):
        codec.decode_many([*datas, b'{"Team":{%b} }' % stored])


def test_a_nested_default_that_varies_is_refused_in_a_run():
    with pytest.raises(wal.RecordTypeError, match=r"lacks Team\.id"):
        wal.JSON(create_model("League", team=Team)).decode_many([b'{"League":{"team":{"owner":{}}} }'] * 3)


def test_a_run_goes_through_the_models_own_model_validate_json():
    class Loud(BaseModel):
        text: str

        @classmethod
        def model_validate_json(cls, data, **options):
            assert "extra" not in options
            calls.append(data)
            return super().model_validate_json(data, **options)

    calls = []
    assert wal.JSON(Loud).decode_many([b'{"Loud":{"text":"a"} }'] * 3) == [Loud(text="a")] * 3
    assert len(calls) == 3
