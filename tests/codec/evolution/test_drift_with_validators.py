"""Whatever pydantic's validators and options do, a record is refused exactly if one of its keys would be lost."""

import asyncio
import json
import random
import threading
from collections.abc import Iterable
from dataclasses import dataclass, field, fields, is_dataclass
from datetime import date
from typing import Annotated, Any, TypedDict, TypeVar, Union
from uuid import UUID, uuid4

import pydantic
import pydantic_core
import pytest
from pydantic import AfterValidator, BaseModel, BeforeValidator, Field, PlainValidator, WrapValidator, create_model
from pydantic_core import core_schema

import wal
from codec.evolution.test_drift import attrs_class, model, objects_in, plain, read, refusal, stored, struct
from codec.evolution.test_drift_in_unions import RandomUnions, as_plain, order
from wal._codec.classes.libraries import check_pydantic
from wal._codec.classes.shapes import shape_of
from wal._codec.evolution import drift, strict_models

Card = model("Card", number=(int, ...))
Similar = model("Small", size=(int, ...)) | model("Large", size=(int, ...), unit=(str, ...))
"""No probe vouches for this union, and pydantic tries a member that would lose a key."""

# ------------------------------------------------------------------------------------------- random unions


def discard_first(items):
    return items[1:]


CHANGES = [
    lambda items: items[::-1],
    lambda items: sorted(items, key=lambda each: type(each).__name__),
    discard_first,
    lambda items: [type(each)(**dict(each)) if isinstance(each, BaseModel) else each for each in items],
    lambda items: items,
]


class ValidatedUnions(RandomUnions):
    def cls(self, depth):
        keys = self.rng.sample("abc", self.rng.randint(1, 3))
        fields = {key: self.any(depth - number) for number, key in enumerate(keys)}
        kinds, name = {key: kind for key, (kind, _) in fields.items()}, self.name()
        match self.rng.choice(["ignore"] * 4 + ["allow", "plain", "typed"]):
            case "typed":
                cls = TypedDict(name, kinds)
            case "plain":
                cls = plain(name, **{key: (kind, ...) for key, kind in kinds.items()})
            case extra:
                cls = create_model(name, __config__={"extra": extra}, **kinds)
        return cls, lambda: {key: make() for key, (_, make) in fields.items()}


def with_extras(value):
    if is_dataclass(value):  # its extra attributes are not stored again
        return {each.name: getattr(value, each.name) for each in fields(value)}
    is_model = isinstance(value, BaseModel) and not isinstance(value, pydantic.RootModel)
    return vars(value) | (value.__pydantic_extra__ or {}) if is_model else as_plain(value)


@pytest.mark.slow(everywhere=True)
def test_a_key_in_a_validated_union_is_refused_exactly_if_it_would_be_lost(effort):
    """The oracle is the same class without its validator, which does not change what pydantic drops."""
    verdicts = []
    for seed in range(effort(quick=120, full=2000, deep=20000)):
        types = ValidatedUnions(rng := random.Random(seed))
        members = [types.cls(rng.randint(0, 2)) for _ in range(rng.randint(2, 3))]
        kind, change = list[Union[*(kind for kind, _ in members)]], rng.choice(CHANGES)
        oracle = model("Order", items=(kind, ...))
        cls = model("Order", items=(Annotated[kind, AfterValidator(change)], ...))
        codec, body = wal.JSON(cls), json.dumps({"items": [rng.choice(members)[1]() for _ in range(3)]})
        count = len(objects_in(json.loads(body)))
        for number in [0, *rng.sample(range(1, count), min(4, count - 1))]:
            changed = objects_in(parsed := json.loads(body))[number]
            if number:
                changed[rng.choice([key for key in "abcd" if key not in changed])] = rng.choice([1, "a"])
            text = json.dumps(parsed, separators=(",", ":"))
            try:
                kept = json.loads(json.dumps(oracle.model_validate_json(text), default=with_extras))
                cls.model_validate_json(text)
            except pydantic.ValidationError:
                continue
            try:
                codec.decode(b'{"Order":%b }' % text.encode())
            except wal.RecordTypeError:
                assert kept != parsed, (seed, number)
            else:
                start = int(change is discard_first)
                assert kept["items"][start:] == parsed["items"][start:], (seed, number)
            verdicts.append(kept == parsed)
    assert min(verdicts.count(True), verdicts.count(False)) > 50


def test_the_error_names_the_member_that_pydantic_has_taken():
    message = refusal(*order(tuple[Similar, Card], b'[{"size":1,"unit":"cm"},{"number":1,"a":1,"b":1}]'))
    assert "has a, b, which is no field of Card" in message


def test_a_value_that_differs_on_each_read_is_not_taken_for_a_loss():
    class Order(BaseModel):
        items: list[Similar | model("Tiny", size=(int, ...), color=(str, ""))]
        _lock: object = pydantic.PrivateAttr(default_factory=threading.Lock)

    assert wal.JSON(Order).decode(b'{"Order":{"items":[{"unit":"cm","size":1}]} }').items[0].unit == "cm"


# ------------------------------------------------------------------------------------------- built instances


def builders(cls):
    def build(card):
        return cls(number=card["number"]) if type(card) is dict else card

    def after_failure(card, handler):
        try:
            return handler(card)
        except pydantic.ValidationError:
            return build(card)

    class HandWritten:
        def __get_pydantic_core_schema__(self, source, handler):
            fields = {"number": core_schema.typed_dict_field(core_schema.int_schema())}
            return core_schema.no_info_after_validator_function(build, core_schema.typed_dict_schema(fields))

    def by_number(cards):
        return {int(key): build(card) for key, card in cards.items()}

    return {
        "before": (Annotated[cls, BeforeValidator(build)], b"%b"),
        "plain": (Annotated[cls, PlainValidator(build)], b"%b"),
        "wrap": (Annotated[cls, WrapValidator(lambda card, handler: handler(build(card)))], b"%b"),
        "fallback": (Annotated[cls, WrapValidator(after_failure)], b"%b"),
        "schema": (Annotated[cls, HandWritten()], b"%b"),
        "filter": (Annotated[list[cls], BeforeValidator(lambda cards: [build(cards[1])])], b'[{"number":0},%b]'),
        "keys": (Annotated[dict[int, cls], BeforeValidator(by_number)], b'{"1":%b}'),
    }


def revalidated(name, **fields):
    return create_model(name, __config__={"revalidate_instances": "always"}, **fields)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("style", builders(Card))
@pytest.mark.parametrize("define", [model, revalidated, plain, attrs_class, struct])
def test_a_removed_field_is_refused_if_a_validator_builds_the_instance(define, style):
    kind, around = builders(define("Card", number=(int, ...)))[style]
    cls = create_model("Order", __config__={"arbitrary_types_allowed": True}, card=kind, other=Similar)
    data = b'{"Order":{"other":{"size":1,"unit":"cm"},"card":%b} }' % around
    read(cls, data % b'{"number":1}')
    assert "has pin, which is no field of Card" in refusal(cls, data % b'{"number":1,"pin":2}')


def test_a_model_that_builds_itself_is_checked():
    class Order(BaseModel):
        number: int

        @pydantic.model_validator(mode="wrap")
        @classmethod
        def build(cls, fields, handler):
            return cls.model_construct(number=fields["number"])

    assert "has pin, " in refusal(Order, b'{"Order":{"number":1,"pin":2} }')


def test_a_validator_may_build_and_sort_the_items_of_a_union():
    small, large = Similar.__args__
    build = BeforeValidator(lambda items: [(large if "unit" in each else small)(**each) for each in items[::-1]])
    cls, data = order(Annotated[list[Similar], build], b'[{"size":1,"unit":"cm"},{"size":2}]')
    assert read(cls, data).items == [small(size=2), large(size=1, unit="cm")]


def test_a_validator_may_convert_an_any_field_to_a_model():
    kind = tuple[Similar, Annotated[Any, BeforeValidator(lambda old: Card(number=old["no"]))]]
    assert read(*order(kind, b'[{"size":1},{"no":2}]')).items[1] == Card(number=2)


def test_a_models_validator_may_build_instances_when_it_converts_an_earlier_format():
    class Order(BaseModel):
        version: int
        card: Card

        @pydantic.model_validator(mode="before")
        @classmethod
        def convert(cls, old):
            return old if "version" in old else {"version": 2, "card": Card(number=old["card"]["no"])}

    assert read(Order, b'{"Order":{"card":{"no":1}} }').card == Card(number=1)


def test_a_validator_that_reads_its_info_may_rename_a_key():
    class Order(BaseModel):
        version: int
        card: Card

        @pydantic.field_validator("card", mode="before")
        @classmethod
        def convert(cls, card, info):
            return {"number": card["no"]} if info.data["version"] == 1 else card

    assert read(Order, b'{"Order":{"version":1,"card":{"no":1}} }').card == Card(number=1)
    assert "has no, " in refusal(Order, b'{"Order":{"version":2,"card":{"number":1,"no":1}} }')


def test_a_field_of_type_base_model_works_if_a_validator_picks_its_class():
    build = BeforeValidator(lambda card: Card(**card) if type(card) is dict else card)
    cls, data = order(Annotated[pydantic.SerializeAsAny[BaseModel], build], b'{"number":1,"pin":2}')
    assert read(cls, stored(value := cls(items=Card(number=1)))) == value
    assert "has pin, which is no field of Card" in refusal(cls, data)


@pytest.mark.parametrize("kind", [BaseModel, pydantic.SerializeAsAny[BaseModel]])
@pytest.mark.parametrize("define", [model, plain])
def test_a_field_of_type_base_model_is_refused_without_a_validator(define, kind):
    cls = define("Order", card=(kind, ...))
    with pytest.raises(wal.RecordTypeError, match=r"Annotate the field with the model's own class"):
        stored(cls(card=Card(number=1)))


# ------------------------------------------------------------------------------------------- hidden classes


def in_extras(card):
    class Order(BaseModel, extra="allow"):
        __pydantic_extra__: dict[str, card] = Field(init=False)

    return Order


def behind_default(card):
    class Order[T = card](BaseModel):
        copy_: T = Field(alias="copy")

    return Order


def behind_alias_default(card):
    type Either[K, T = card] = K | T
    return model("Order", copy_=(Either[int], Field(alias="copy")))


def behind_constraints(card):
    return model("Order", copy_=(TypeVar("T", card, int), Field(alias="copy")))


hiding = pytest.mark.parametrize("holder", [in_extras, behind_default, behind_alias_default, behind_constraints])


@hiding
def test_a_removed_field_is_refused_in_a_class_that_no_field_names(holder):
    earlier, later = holder(model("Card", number=(int, ...), pin=(int, 0))), holder(Card)
    data = stored(earlier(copy={"number": 1, "pin": 2}))
    assert "has pin, which is no field of Card" in refusal(later, data)
    assert read(later, stored(value := later(copy={"number": 1}))) == value


@hiding
@pytest.mark.parametrize("declarer", ["writer", "reader"])
def test_a_field_of_a_class_that_no_field_names_may_be_droppable(holder, declarer):
    cards = {"writer": model("Card", number=(int, ...), pin=(int, 0)), "reader": model("Card", number=(int, ...))}
    wal.stored_as("Card", droppable=["pin"])(cards[declarer])
    writer, reader = map(holder, cards.values())
    assert read(reader, stored(writer(copy={"number": 1, "pin": 2}))) == reader(copy={"number": 1})


def test_a_snapshot_with_a_removed_field_in_typed_extras_is_refused(path):
    earlier = in_extras(model("Card", number=(int, ...), pin=(int, 0)))
    with wal.StateMachine(path, lambda state, event: None, earlier(copy={"number": 1, "pin": 2})) as machine:
        machine.update(b"")
        machine.snapshot()
    with pytest.raises(wal.RecordTypeError, match=r"Card\.pin is dropped"):
        wal.StateMachine(path, lambda state, event: None, in_extras(Card)())


@pytest.mark.parametrize("is_deferred", [False, True])
@pytest.mark.parametrize(
    ("annotate", "items"),
    [(pydantic.Json, rb'"{\"number\":1,\"pin\":2}"'), (Iterable, b'[{"number":1,"pin":2}]')],
)
def test_a_removed_field_is_refused_in_json_text_and_in_a_lazy_iterable(annotate, items, is_deferred):
    card = create_model("Card", __config__={"defer_build": is_deferred}, number=int)
    cls = create_model("Order", __config__={"defer_build": is_deferred}, items=annotate[card])
    assert "has pin, " in refusal(cls, b'{"Order":{"items":%b} }' % items)


def test_a_varying_default_with_init_false_must_be_stored():
    @dataclass
    class Line:
        id: UUID = field(init=False, default_factory=uuid4)

    cls, data = order(tuple[Similar, Line], b'[{"size":1,"unit":"cm"},%b]')
    assert read(cls, data % b'{"id":"%b"}' % str(UUID(int=1)).encode()).items[1].id == UUID(int=1)
    assert "lacks Line.id, " in refusal(cls, data % b"{}")


def test_droppable_applies_to_a_generic_model_with_arguments():
    @wal.stored_as("Page", droppable=["cursor"])
    class Page[T](BaseModel):
        items: list[T]

    cls, data = order(Page[int], b'{"items":[1],"%b":""}')
    assert read(cls, data % b"cursor").items.items == [1]
    assert "has other, " in refusal(cls, data % b"other")


def test_an_alias_whose_arguments_grow_without_end_has_a_finite_shape():
    type Nest[T] = tuple[T, Nest[list[T]] | None]
    assert [each.origin for each in shape_of(Nest[int], []).walk()].count(object) == 1


# ------------------------------------------------------------------------------------------- omitted fields


def order_that_omits(factory, how="serializer"):
    class Line(BaseModel):
        item: str = "lamp"
        day: Any = Field(default_factory=factory, exclude_if=(lambda day: True) if how == "exclude_if" else None)

    class Order(BaseModel):
        line: Line

        @pydantic.field_serializer("line")
        def only_what_was_set(self, line):
            fields = line.model_dump(mode="json", exclude_unset=how != "exclude_if")
            return fields | ({"total": 1} if how == "adds a key" else {})

    return Order


def today():
    return date.today().isoformat()


@pytest.mark.parametrize("how", ["serializer", "exclude_if", "adds a key"])
def test_a_save_is_refused_if_a_serializer_omits_a_default_that_varies(how):
    cls = order_that_omits(today, how)
    codec, value = wal.JSON(cls), cls(line={})
    for encode, given in (codec.encode, value), (codec.encode_many, [value] * 3):
        with pytest.raises(wal.RecordTypeError, match=r"lacks Line\.day, .* Serialize that field$"):
            encode(given)


def test_an_omitted_default_that_varies_leaves_the_log_unchanged(backend):
    cls, place = order_that_omits(today), backend()

    async def append_in_asyncio():
        async with await wal.aio.open(place, codec=wal.JSON(cls)) as log:
            with pytest.raises(wal.RecordTypeError, match="Serialize that field"):
                await log.append(cls(line={}))

    asyncio.run(append_in_asyncio())
    with wal.open(place, codec=wal.JSON(cls)) as log:
        with pytest.raises(wal.RecordTypeError, match="Serialize that field"):
            log.append(cls(line={}))
        log.append(value := cls(line={"day": today()}))
        assert [*log] == [(1, value)]


def test_a_serializer_may_omit_a_constant_default():
    cls = order_that_omits(lambda: "never")
    assert read(cls, stored(cls(line={}))) == cls(line={})


def test_a_stored_record_whose_serializer_has_omitted_a_varying_default_opens():
    data = b'{"Order":{"line":{"item":"desk"},"__unset__":["line.day"]} }'
    assert read(order_that_omits(today), data).line.item == "desk"


# ------------------------------------------------------------------------------------------- the strict copy


@pytest.mark.parametrize("fate", ["removed", "ignored"])
def test_the_first_pydantic_class_raises_if_a_copy_of_a_schema_would_not_be_obeyed(monkeypatch, fate):
    real = pydantic_core.SchemaValidator

    def validator(schema, config=None, **options):
        if fate == "removed" and options:
            raise TypeError("unexpected keyword argument")
        return real(schema, config)

    check_pydantic()  # so that pydantic's own modules have the real class
    check_pydantic.cache_clear()
    monkeypatch.setattr(pydantic_core, "SchemaValidator", validator)
    with pytest.raises(ImportError, match="cannot check stored fields with pydantic"):
        wal.JSON(model("Order"))


def test_no_cache_grows_with_the_keys_in_the_records(monkeypatch):
    class Order(BaseModel):
        number: int

        @pydantic.model_serializer
        def with_key(self):
            return {f"key{self.number}": 1, "number": self.number}

    monkeypatch.setattr(drift, "_MAX_PROBES", 5)
    codec, before = wal.JSON(Order), strict_models._validators.cache_info().misses
    for number in range(20):
        data = b'{"Order":{"number":%d,"key%d":1,"__droppable__":["other%d"]} }' % ((number,) * 3)
        assert codec.decode(data).number == number
    assert len(codec._drift._probes) <= 5
    assert strict_models._validators.cache_info().misses == before + 1
