"""A model's own ``__init__``, its hooks and pydantic's lenient options neither hide a loss nor invent one."""

from collections import deque
from datetime import date
from itertools import cycle
from typing import Annotated, Any, NamedTuple
from uuid import UUID, uuid4

import pydantic
import pytest
from pydantic import AfterValidator, BaseModel, BeforeValidator, Field, OnErrorOmit, WrapValidator, create_model

import wal
from codec.evolution.test_drift import model, plain, read, refusal, stored

Card = model("Card", number=(int, ...))
Guest = model("Guest", is_guest=(bool, True))
WHOLE, LOSSY = b'{"number":1}', b'{"number":1,"gone":2}'


def record(item):
    return b'{"Order":{"item":%b} }' % item


def order(kind):
    return model("Order", item=(kind, ...))


def read_item(cls, item):
    """The union is doubtful, so that no shortcut vouches for the record."""
    doubtful = model("Order", bases=(cls,), other=(Card | Guest, ...))
    return read(doubtful, b'{"Order":{"other":%b,"item":%b} }' % (WHOLE, item)).item


def assert_notices_only_the_loss(cls, template=b"%b"):
    assert "Card(number=1)" in repr(read_item(cls, template % WHOLE))
    assert "has gone, which is no field of Card" in refusal(cls, record(template % LOSSY))


def build(card):
    return Card(**card) if type(card) is dict else card


# ------------------------------------------------------------------------------------------- __init__


class User(BaseModel):
    name: str
    slug: str
    friends: list[User | Guest] = []

    def __init__(self, **fields):
        super().__init__(**{"slug": fields.get("name", "").lower(), **fields})


@pytest.mark.parametrize("other", [Guest, dict[str, Any]])
def test_an_init_may_fill_a_new_field(other):
    cls = order(Annotated[User | other, Field(union_mode="left_to_right")])
    assert read_item(cls, b'{"name":"A","friends":[{"name":"B"}]}') == User(name="A", friends=[User(name="B")])
    for item in b'{"name":"A","gone":1}', b'{"name":"A","friends":[{"name":"B","gone":1}]}':
        assert "has gone, which is no field of User" in refusal(cls, record(item))


def test_an_init_may_convert_an_old_value():
    class Person(BaseModel):
        age: int

        def __init__(self, age, **ignored):
            super().__init__(age=str(age).removesuffix(" years"))

    assert read_item(order(Person | Guest), b'{"age":"3 years"}') == Person(3)
    assert "has gone, which is no field of Person" in refusal(order(Person), record(b'{"age":3,"gone":1}'))


def test_an_init_may_restore_a_key_that_a_serializer_renames():
    class Document(BaseModel):
        id: UUID = Field(default_factory=uuid4)

        def __init__(self, _id):
            super().__init__(id=_id)

        @pydantic.model_serializer
        def rename(self):
            return {"_id": self.id}

    value = plain("Order", item=(Document, ...))(item=Document(uuid4()))
    assert read(type(value), stored(value)) == value


def test_a_model_with_an_init_takes_an_instance_or_text():
    class Tag(BaseModel):
        name: str

        def __init__(self, name):
            super().__init__(name=name)

        @pydantic.model_validator(mode="before")
        @classmethod
        def parse(cls, value):
            return {"name": value} if type(value) is str else value

    for kind in Tag, Annotated[Tag, BeforeValidator(Tag)]:
        assert read_item(order(kind | Guest), b'"a"') == Tag("a")


# ------------------------------------------------------------------------------------------- built instances


@pytest.mark.parametrize(
    "validator",
    [
        BeforeValidator(lambda cards: (build(each) for each in cards)),
        BeforeValidator(lambda cards: map(build, cards)),
        BeforeValidator(lambda cards: deque(map(build, cards))),
        BeforeValidator(lambda cards: {each["number"]: build(each) for each in cards}.values()),
        WrapValidator(lambda cards, handler: handler(map(build, cards))),
        AfterValidator(lambda cards: [*map(build, cards)]),
    ],
)
def test_a_loss_is_noticed_in_any_collection_that_a_validator_builds(validator):
    assert_notices_only_the_loss(order(Annotated[list[Card | dict[str, Any]], validator]), b"[%b]")


def test_a_validator_may_return_an_iterator_without_an_end():
    repeat = pydantic.PlainValidator(lambda cards: cycle(map(build, cards)))
    cls = order(Annotated[list[Card], repeat, pydantic.PlainSerializer(lambda cards: [])])
    assert next(wal.JSON(cls).decode(record(b"[%b]" % WHOLE)).item) == Card(number=1)
    with pytest.raises(wal.RecordTypeError, match="has gone, "):
        wal.JSON(cls).decode(record(b"[%b]" % LOSSY))


def hooked_classes(kind):
    class After(BaseModel, validate_assignment=True):
        item: kind

        @pydantic.model_validator(mode="after")
        def convert(self):
            if type(self.item) is dict:
                self.item = build(self.item)
            return self

    class PostInit(BaseModel):
        item: kind

        def model_post_init(self, context):
            self.item = build(self.item)

    class InInit(BaseModel):
        item: kind

        def __init__(self, item):
            super().__init__(item=build(item))

    class AfterInit(BaseModel):
        item: kind

        def __init__(self, item):
            super().__init__(item=item)
            self.item = build(self.item)

    @pydantic.dataclasses.dataclass(slots=True)
    class Slotted:
        item: kind

        def __post_init__(self):
            self.item = build(self.item)

    return After, PostInit, InInit, AfterInit, Slotted


@pytest.mark.parametrize("kind", [dict[str, Any] | Card, pydantic.SkipValidation[Card]])
def test_a_loss_is_noticed_in_what_a_hook_builds(kind):
    for cls in hooked_classes(kind):
        assert_notices_only_the_loss(order(cls), b'{"item":%b}')


def test_what_a_hook_builds_for_any_is_not_checked():
    for cls in hooked_classes(Any):
        assert read_item(order(cls), b'{"item":%b}' % LOSSY).item == Card(number=1)


def test_an_instance_that_a_validator_moves_was_not_built_from_the_dict_in_its_place():
    item = Annotated[Card | dict[str, int], Field(union_mode="left_to_right")]
    cls = order(Annotated[list[list[item]], AfterValidator(lambda rows: rows[::-1])])
    assert read_item(cls, b'[[{"a":1}],[%b]]' % WHOLE) == [[Card(number=1)], [{"a": 1}]]


# ------------------------------------------------------------------------------------------- lenient options


class Point(NamedTuple):
    x: int


@pytest.mark.filterwarnings("ignore:.*by position")
@pytest.mark.parametrize(
    ("kind", "item", "message"),
    [
        (Card, b'{"gone":1}', "has gone, "),
        (Card | model("Cash", amount=(int, ...)), b'{"gone":1}', "has gone, "),
        (create_model("Card", __config__={"extra": "forbid"}, number=int), LOSSY, "has gone, "),
        (Point, b"[1,2]", "beyond the end of Point"),
    ],
)
def test_an_item_is_not_omitted_because_its_class_has_lost_a_field(kind, item, message):
    assert message in refusal(order(list[OnErrorOmit[kind]]), record(b"[%b]" % item))


def test_an_item_with_an_invalid_value_is_still_omitted():
    day = create_model("Day", __config__={"strict": True}, day=date)
    items = b'[{"day":"2020-01-02"},{"day":"never"},3]'
    assert read_item(order(list[OnErrorOmit[day]]), items) == [day(day=date(2020, 1, 2))]


def test_a_dataclass_loses_a_key_even_in_a_model_that_keeps_extras():
    cls = create_model("Order", __config__={"extra": "allow"}, item=plain("Card", number=(int, ...)))
    assert_notices_only_the_loss(cls)
    assert read(wal.stored_as("Order", droppable=["gone"])(cls), record(LOSSY)).item.number == 1
