"""A record that its class would not read whole is refused, unless the field is droppable or wal 1 has stored it."""

import asyncio
import itertools
import json
import random
import re
import time
import warnings
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated, Any, Generic, Literal, TypeAliasType, TypedDict, TypeVar
from uuid import UUID, uuid4

import attrs
import msgspec
import pydantic
import pytest

import wal
from support.random_classes import KINDS, RandomClasses
from wal._codec.evolution import drift, probes

T = TypeVar("T")


def model(name, /, bases=(), **fields):
    return pydantic.create_model(name, __base__=(*bases, pydantic.BaseModel), **fields)


def specs(fields):
    return [(key, kind) if value is ... else (key, kind, value) for key, (kind, value) in fields.items()]


def plain(name, /, bases=(), **fields):
    return make_dataclass(name, specs(fields), bases=bases, kw_only=True)


def struct(name, /, **fields):
    return msgspec.defstruct(name, specs(fields), kw_only=True)


def attrs_class(name, /, **fields):
    body = {key: value for key, (_, value) in fields.items() if value is not ...}
    body["__annotations__"] = {key: kind for key, (kind, _) in fields.items()}
    return attrs.define(type(name, (), body), kw_only=True)


in_each_library = pytest.mark.parametrize("define", [plain, attrs_class, struct, model])


def texts(define, name, *names, droppable=(), **fields):
    return wal.stored_as(name, droppable=droppable)(define(name, **dict.fromkeys(names, (str, "")), **fields))


def stored(value):
    return wal.JSON(type(value)).encode(value)


def read(cls, data):
    codec = wal.JSON(cls)
    value = codec.decode(data)
    assert codec.decode_many([data] * 3) == [value] * 3
    return value


def refusal(cls, data):
    """Return the message with which a record is refused, alone and in a run."""
    codec = wal.JSON(cls)
    with pytest.raises(wal.RecordTypeError) as alone:
        codec.decode(data)
    with pytest.raises(wal.RecordTypeError, match=re.escape(str(alone.value))):
        codec.decode_many([data] * 3)
    return str(alone.value)


@pytest.fixture
def walks(monkeypatch):
    """The values that were walked in Python."""
    found, walk = [], drift.find_losses
    monkeypatch.setattr(drift, "find_losses", lambda *args: found.append(args[1]) or walk(*args))
    return found


@pytest.fixture(params=["msgspec", "no msgspec"])
def with_and_without_probes(request, monkeypatch):
    def missing():
        raise ModuleNotFoundError("msgspec")

    if request.param == "no msgspec":
        monkeypatch.setattr(probes, "import_msgspec", missing)


# ------------------------------------------------------------------------------------------- unknown fields


def orders(key, place, gained):
    """Return a class that may have an address, the annotation's value for none, and that for one."""
    address = model("Address", kind=(Literal["address"], "address"), **{key: (str, "")})
    tagged = model("Pickup", kind=(Literal["pickup"], ...), store=(int, ...))
    untagged = model("Pickup", store=(int, ...))
    given = address(**{key: "53111"})
    kind, without, with_address = {
        "optional": (address | None, None, given),
        "list": (list[address], [], [given]),
        "dict": (dict[int, address], {}, {1: given}),
        "tagged union": (address | tagged, tagged(kind="pickup", store=1), given),
        "union": (untagged | address, untagged(store=1), given),
        "union of lists": (list[untagged] | list[address], [untagged(store=1)], [given]),
        "generic alias": (TypeAliasType("Many", list[T], type_params=(T,))[address], [], [given]),
    }[place]
    return model("Order", to=(kind, ...), **({"note": (str, "")} if gained else {})), without, with_address


@pytest.mark.one_quick_case
@pytest.mark.usefixtures("with_and_without_probes")
@pytest.mark.parametrize("gained", [False, True])
@pytest.mark.parametrize(
    "place", ["optional", "list", "dict", "tagged union", "union", "union of lists", "generic alias"]
)
def test_a_renamed_field_is_refused_if_only_one_record_has_its_model(place, gained):
    old, without, with_address = orders("zip", place, gained=False)
    datas = wal.JSON(old).encode_many([old(to=each) for each in (without, without, with_address, without)])
    assert len(wal.JSON(orders("zip", place, gained)[0]).decode_many(datas)) == 4
    with pytest.raises(wal.RecordTypeError, match="has zip, which is no field of Address"):
        wal.JSON(orders("postcode", place, gained)[0]).decode_many(datas)


def test_a_value_that_now_fits_only_a_smaller_member_of_its_union_is_refused():
    cls = model("Paid", method=(model("Card", number=(int, ...)) | model("Cash"), ...))
    assert "has number, which is no field of Cash" in refusal(cls, b'{"Paid":{"method":{"number":"DE12"}} }')


def test_a_class_behind_a_type_variable_is_checked():
    bound = TypeVar("bound", bound=plain("Line", item=(str, "")))

    @dataclass
    class Box(Generic[bound]):
        line: bound

    assert "has note, which is no field of Line" in refusal(Box, b'{"Box":{"line":{"note":"a"}} }')


def test_a_class_whose_annotations_only_pydantic_can_resolve_is_checked():
    @dataclass
    class Line:
        item: str

    @dataclass
    class Basket:
        lines: "list[Line]"

    class Order(pydantic.BaseModel):
        basket: Basket

    assert "has note, " in refusal(Order, b'{"Order":{"basket":{"lines":[{"item":"tea","note":"a"}]}} }')


@in_each_library
def test_a_record_with_many_fields_is_checked_like_one_with_few(define):
    cls, later = texts(define, "Note", *"abcdefghijkl"), texts(define, "Note", *"abcdefghijkl", "title")
    whole, changed = stored(cls(a="a")), stored(later(a="a"))
    assert (read(cls, whole), read(later, whole)) == (cls(a="a"), later(a="a"))
    with pytest.raises(wal.RecordTypeError, match="has title, "):
        wal.JSON(cls).decode_many([whole, whole, changed])


def test_a_class_that_is_stored_as_text_is_checked():
    def order(*names):
        return model("Order", line=(pydantic.Json[texts(model, "Line", *names)] | None, ...))

    data = stored(order("item", "note")(line='{"item":"tea","note":"a"}'))
    assert read(order("item", "note", "size"), data).line.note == "a"
    assert "has note, which is no field of Line" in refusal(order("item"), data)


def test_a_recursive_class_is_checked_at_every_level():
    class Node(pydantic.BaseModel):
        children: list["Node"]

    assert "has name" in refusal(Node, b'{"Node":{"children":[{"children":[{"children":[],"name":"a"}]}]} }')


def test_a_removed_attrs_field_is_refused_although_a_base_has_its_slot():
    cls = attrs.define(type("Cart", (type("Base", (), {"__slots__": ("coupon",)}),), {}))
    assert "has coupon" in refusal(cls, b'{"Cart":{"coupon":"a"} }')


@pytest.mark.filterwarnings("ignore:.* stores its fields by position")
@pytest.mark.parametrize(("tag", "start"), [(None, b""), ("p", b'"p",')])
def test_an_array_with_too_many_items_is_refused(tag, start):
    cls = msgspec.defstruct("Pay", [("account", int), ("cents", int)], array_like=True, tag=tag)
    assert read(cls, b'{"Pay":[%b7,500] }' % start) == cls(7, 500)
    message = refusal(cls, b'{"Pay":[%b7,2,500] }' % start)
    assert "beyond the end of Pay" in message and "droppable" not in message
    assert "beyond the end" in refusal(plain("All", pays=(list[cls], ...)), b'{"All":{"pays":[[%b7,2,5]]} }' % start)


def test_a_model_may_read_old_keys_through_a_path_or_keep_them():
    line = model("Line", item=(str, ""))
    cls = model("Order", line=(line, pydantic.Field(validation_alias=pydantic.AliasPath("old", "line"))))
    assert read(cls, b'{"Order":{"old":{"line":{"item":"tea"}}} }').line.item == "tea"

    class Open(pydantic.BaseModel, extra="allow"):
        pass

    assert read(Open, b'{"Open":{"note":"a","__droppable__":["note"]} }').model_extra == {"note": "a"}


def test_a_model_reads_the_keys_that_its_own_serializer_writes():
    point = model("Point", x=(int, ...))
    to_json = pydantic.PlainSerializer(lambda point: {"X": point.x})
    from_json = pydantic.BeforeValidator(lambda data: {"x": data["X"]} if isinstance(data, dict) else data)
    at = Annotated[point, to_json, from_json], ...
    data = stored(model("Move", at=at)(at=point(x=1)))
    assert read(model("Move", at=at, gained=(int, 0)), data).at == point(x=1)


def rename_zip(old):
    return {"postcode" if key == "zip" else key: value for key, value in old.items()}


def order_with_validator(style, convert=rename_zip):
    address = model("Address", postcode=(str, ""))
    if style == "decorator":

        class Order(pydantic.BaseModel):
            to: list[address]

            @pydantic.field_validator("to", mode="before")
            @classmethod
            def read_old_addresses(cls, to):
                return [convert(each) for each in to]

        return Order
    validator = {
        "before": pydantic.BeforeValidator(convert),
        "wrap": pydantic.WrapValidator(lambda old, handler: handler(convert(old))),
        "instance": pydantic.BeforeValidator(lambda old: address(**old)),
    }[style]
    return model("Order", to=(list[Annotated[address, validator]], ...))


@pytest.mark.parametrize("ending", [b"}", b" }"])
@pytest.mark.parametrize("style", ["decorator", "before", "wrap"])
def test_the_validator_of_a_field_may_rename_the_keys_of_its_object(style, ending):
    data = b'{"Order":{"to":[{"zip":"53111"}]}' + ending
    assert read(order_with_validator(style), data).to[0].postcode == "53111"


@pytest.mark.parametrize("style", ["decorator", "before", "wrap", "instance"])
def test_the_validator_of_a_field_excuses_no_other_key(style):
    data = b'{"Order":{"to":[{"postcode":"53111","floor":2}]} }'
    assert "has floor, which is no field of Address" in refusal(order_with_validator(style), data)


@pytest.mark.parametrize("convert", [date.fromordinal, Decimal, lambda number: UUID(int=number), bytes])
def test_the_validator_of_a_field_may_also_convert_the_renamed_value(convert):
    validator = pydantic.BeforeValidator(lambda old: {"new": convert(old.pop("old")), **old})
    cls = model("Order", part=(Annotated[model("Part", new=(type(convert(7)), ...)), validator], ...))
    assert read(cls, b'{"Order":{"part":{"old":7}} }').part.new == convert(7)
    assert "has floor, " in refusal(cls, b'{"Order":{"part":{"old":7,"floor":2}} }')


@pytest.mark.parametrize("kind", [set, frozenset])
def test_the_validator_of_a_field_may_make_a_set_of_the_renamed_value(kind):
    validator = pydantic.BeforeValidator(lambda old: {"new": kind(old.pop("old")), **old})
    cls = model("Order", part=(Annotated[model("Part", new=(kind[int], ...)), validator], ...))
    assert read(cls, b'{"Order":{"part":{"old":[7]}} }').part.new == {7}
    assert "has floor, " in refusal(cls, b'{"Order":{"part":{"old":[7],"floor":2}} }')


def test_the_validator_of_a_field_runs_once_if_no_key_is_unknown():
    seen = []
    cls = order_with_validator("before", lambda old: seen.append(old) or old)
    wal.JSON(cls).decode(b'{"Order":{"to":[{}]} }')
    assert seen == [{}]


def test_a_validator_that_the_decoder_does_not_use_excuses_nothing():
    @pydantic.dataclasses.dataclass
    class Address:
        postcode: str = ""

        @pydantic.model_validator(mode="before")
        @classmethod
        def read_old_keys(cls, old):
            return rename_zip(old) if isinstance(old, dict) else old

    assert "has zip, " in refusal(Address, b'{"Address":{"zip":"53111"} }')
    data = b'{"Order":{"to":{"zip":"53111"}} }'
    assert read(model("Order", to=(Address, ...)), data).to.postcode == "53111"
    annotated = Annotated[plain("Address", postcode=(str, "")), pydantic.BeforeValidator(rename_zip)]
    assert "has zip, " in refusal(plain("Order", to=(annotated, ...)), data)


class Item(pydantic.BaseModel, frozen=True):
    name: str


class Size(pydantic.BaseModel, frozen=True):
    width: int


@pytest.mark.one_quick_case
@pytest.mark.parametrize("is_reversed", [False, True])
@pytest.mark.parametrize(
    ("other", "holder", "around"),
    [
        (list[str], list[Item], b"[%b]"),
        (list[str], list[list[Item]], b"[[%b]]"),
        (list[Size], list[list[Item]], b"[[%b]]"),
        (list[dict[str, int]], list[Item], b"[%b]"),
        (Sequence[str], Sequence[Item], b"[%b]"),
        (list[int | None], list[Item | None], b"[null,%b]"),
        (set[Size], set[Item], b"[%b]"),
        (tuple[int, int], tuple[Any, Item], b"[1,%b]"),
        (dict[str, str], dict[str, Item], b'{"a":%b}'),
        (Mapping[str, str], Mapping[str, Item], b'{"a":%b}'),
    ],
)
def test_an_unknown_key_is_found_in_a_union_of_similar_containers(other, holder, around, is_reversed):
    cls = model("Order", items=(holder | other if is_reversed else other | holder, ...))
    data = b'{"Order":{"items":%b} }' % around
    assert stored(read(cls, data % b'{"name":"lamp"}')) == data % b'{"name":"lamp"}'
    assert "has note, which is no field of Item" in refusal(cls, data % b'{"name":"lamp","note":1}')


@pytest.mark.parametrize(
    ("item", "around"), [(Item | list[Item], b"[[%b]]"), (str | TypedDict("Item", {"name": str}), b"[%b]")]
)
def test_an_unknown_key_is_found_in_a_union_inside_a_container(item, around):
    data = b'{"Order":{"items":%b} }' % around % b'{"name":"lamp","note":1}'
    assert "has note, which is no field of Item" in refusal(model("Order", items=(list[item], ...)), data)


def test_a_dict_in_such_a_union_is_not_taken_for_the_class():
    lower = pydantic.AfterValidator(lambda items: [{key.lower(): each[key] for key in each} for each in items])
    cls = model("Order", items=(Annotated[list[dict[str, int]] | list[Item], lower], ...))
    assert read(cls, b'{"Order":{"items":[{"NOTE":1}]} }').items == [{"note": 1}]


def test_an_unknown_key_is_found_within_a_dataclass_that_inherits_from_an_attrs_class():
    cls = plain("Order", bases=(attrs_class("Base"),), items=(list[Item], ...))
    assert read(cls, stored(value := cls(items=[Item(name="lamp")]))) == value
    assert "has note, " in refusal(cls, b'{"Order":{"items":[{"name":"lamp","note":1}]} }')


def objects_in(parsed):
    parts = parsed.values() if isinstance(parsed, dict) else parsed if isinstance(parsed, list) else ()
    return [parsed] * isinstance(parsed, dict) + [each for part in parts for each in objects_in(part)]


@pytest.mark.one_quick_case
@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("kind", KINDS)
def test_an_unknown_key_in_any_object_of_a_random_class_is_kept_or_refused(kind, effort):
    refused = 0
    for seed in range(effort(quick=60, full=600, deep=6000)):
        try:
            record = RandomClasses(random.Random(f"{kind} {seed}")).record(kind, depth=3)
            codec = wal.JSON(record.annotation)
            data = codec.encode(record.make())
        except TypeError, NameError, pydantic.PydanticUserError:  # includes RecordTypeError
            continue
        for number in range(1, len(objects_in(json.loads(data)))):
            objects_in(parsed := json.loads(data))[number]["surplus"] = 1
            changed = msgspec.json.encode(parsed)[:-1] + b" }"
            for decode in codec.decode, lambda each: codec.decode_many([data, each, data])[1]:  # noqa: B023
                try:
                    value = decode(changed)
                except wal.RecordTypeError:
                    refused += 1
                else:
                    assert b"surplus" in codec._plans[next(iter(parsed))].dump_whole(value).lower(), (seed, changed)
    assert refused > 40


# ------------------------------------------------------------------------------------------------ droppable


@in_each_library
def test_the_advice_for_an_unknown_field_works(define):
    data = stored(texts(define, "Order", "item", "comment", "note")(item="lamp", comment="a", note="b"))
    message = refusal(texts(define, "Order", "item"), data)
    names = json.loads(re.search(r"droppable=(\[.*?\])", message)[1])
    assert read(texts(define, "Order", "item", droppable=names), data).item == "lamp"
    assert '@wal.stored_as("Order.2", upgrades={"Order": ...})' in message
    upgrades = {"Order": lambda old: {"item": old["item"], "text": old["comment"] + old["note"]}}
    cls = wal.stored_as("Order.2", upgrades=upgrades)(define("Order", item=(str, ""), text=(str, "")))
    assert read(cls, data) == cls(item="lamp", text="ab")


@in_each_library
@pytest.mark.parametrize("other", [plain, model])
def test_either_class_may_declare_a_field_droppable_and_no_other_is_dropped(define, other):
    writer = texts(define, "Order", "item", "comment", droppable=["comment"])
    data = stored(value := writer(item="lamp", comment="urgent"))
    assert data.endswith(b'","__droppable__":["comment"]} }')
    assert read(writer, data) == value and wal.JSON(writer).encode_many([value] * 3) == [data] * 3
    assert read(texts(other, "Order", "item"), data).item == "lamp"
    assert "has item," in refusal(texts(other, "Order", "comment"), data)
    assert read(texts(other, "Order", "comment", droppable=["item"]), data).comment == "urgent"
    assert read(texts(other, "Order", "id", droppable=True), data).id == ""


def test_the_list_of_one_record_does_not_excuse_another_in_its_run():
    datas = [stored(texts(plain, "Order", "note", droppable=names)(note="a")) for names in (["note"], [])]
    with pytest.raises(wal.RecordTypeError, match="has note,"):
        wal.JSON(texts(plain, "Order")).decode_many([datas[0], datas[1], datas[0]])


@in_each_library
def test_a_nested_class_declares_only_its_own_fields(define):
    def order(*names, inner=(), droppable=()):
        address = texts(define, "Address", "city", *inner, droppable=droppable)
        return texts(define, "Order", *names, to=(address, ...)), address

    cls, address = order(inner=["note"], droppable=["note"])
    assert read(order()[0], stored(cls(to=address(city="Ulm")))).to.city == "Ulm"
    cls, address = order(inner=["note"])
    assert read(order(droppable=["note"])[0], stored(cls(to=address(city="Ulm")))).to.city == "Ulm"
    cls, address = order("note", inner=["note"], droppable=["note"])
    assert "no field of Order" in refusal(order(droppable=["note"])[0], stored(cls(to=address())))


def test_a_class_that_forbids_unknown_keys_reads_its_own_list():
    class Model(pydantic.BaseModel, extra="forbid"):
        note: str = ""

    for cls in Model, msgspec.defstruct("Strict", [("note", str, "")], forbid_unknown_fields=True):
        wal.stored_as("Order", droppable=["note"])(cls)
        assert read(cls, stored(cls())) == cls()


@pytest.mark.parametrize("names", ["comment", [1], False, None, iter(["comment"])])
def test_droppable_must_be_a_list_of_names(names):
    with pytest.raises(TypeError, match="must be a list of names"):
        wal.stored_as("Order", droppable=names)


# ----------------------------------------------------------------------------------- defaults and upgrades


def test_a_default_that_varies_is_refused_after_a_constant_one_and_an_upgrade_fills_it():
    def order():
        numbers = itertools.count()
        note, number = field(default_factory=lambda: "new"), field(default_factory=numbers.__next__)
        return plain("Order", note=(str, note), id=(int, number))

    codec, data = wal.JSON(order()), b'{"Order":{} }'
    assert codec.decode(b'{"Order":{"id":1} }').note == "new"
    with pytest.raises(wal.RecordTypeError, match=r'lacks Order\.id, .*stored_as\("Order\.2"'):
        codec.decode(data)
    assert "Set it in the upgrade" in refusal(wal.stored_as("Order.2", upgrades={"Order": dict})(order()), data)
    assert read(wal.stored_as("Order.2", upgrades={"Order": lambda old: {"id": 0, **old}})(order()), data).id == 0


@pytest.mark.one_quick_case
@in_each_library
@pytest.mark.parametrize("ending", [b"}", b" }"])
@pytest.mark.parametrize("now", [datetime.now, lambda: datetime.now(UTC), date.today, time.time])
def test_a_default_that_is_the_time_of_the_import_warns_once_and_the_advice_works(walks, define, ending, now):
    at, data = now(), b'{"Order":{}' + ending
    cls = define("Order", at=(type(at), at))
    assert read(cls, stored(cls())) == cls()
    with pytest.warns(RuntimeWarning, match=r'without at, .* time of the import.*stored_as\("Order\.2"') as caught:
        assert read(cls, data).at == at
    assert (len(caught), len(walks)) == (1, 2)  # once more, after the default was excused
    upgrades = {"Order": lambda old: {"at": None, **old}}
    assert read(wal.stored_as("Order.2", upgrades=upgrades)(define("Order", at=(type(at) | None, at))), data).at is None
    assert read(define("Order", at=(date, date(2020, 1, 1))), data).at == date(2020, 1, 1)


def test_a_default_of_the_time_in_milliseconds_is_refused(monkeypatch):
    now = time.time()
    monkeypatch.setattr(time, "time", lambda: now)  # two calls fall in one millisecond
    cls = plain("Order", at=(int, field(default_factory=lambda: int(time.time() * 1000))))
    assert "would differ on each read" in refusal(cls, b'{"Order":{} }')


def test_the_error_for_a_nested_default_that_varies_advises_an_upgrade_of_the_record():
    cls = plain("Closed", what=(plain("Visit", key=(UUID, field(default_factory=uuid4))), ...))
    assert re.search(r'lacks Visit\.key, .*stored_as\("Closed\.2"', refusal(cls, b'{"Closed":{"what":{}} }'))


@in_each_library
def test_an_upgrade_must_pop_an_unknown_key_and_keep_a_nested_value(define):
    def order(upgrade):
        line = define("Line", cents=(int, 0), note=(str, ""))
        upgrades = {"Order": lambda old: {"lines": [upgrade(each) for each in old["lines"]]}}
        return wal.stored_as("Order.2", upgrades=upgrades)(define("Order", lines=(list[line], ...)))

    data = b'{"Order":{"lines":[{"dollars":5,"note":"fragile"}]} }'
    assert "Pop it in the upgrade" in refusal(order(lambda old: {**old, "cents": old["dollars"]}), data)
    assert "Line.note, which its upgrade omits" in refusal(order(lambda old: {"cents": old["dollars"]}), data)
    [line] = read(order(lambda old: {"cents": old.pop("dollars"), **old}), data).lines
    assert (line.cents, line.note) == (5, "fragile")


# ------------------------------------------------------------------------------------------ other writers


@pytest.mark.parametrize(
    "data", [b'{"Order":{"note":"a }"}}', b'{ "Order": { "note": "a" } }', b'{"Order":{"note":"a"}  }']
)
def test_a_record_that_is_not_in_format_14_opens_with_one_warning(data):
    cls = texts(plain, "Order", "item")
    with pytest.warns(RuntimeWarning, match="by wal 1 or another writer, and has note") as caught:
        assert read(cls, data) == read(cls, data) == cls()
    assert len(caught) == 1
    with pytest.raises(wal.RecordTypeError, match="has note"):
        wal.JSON(cls).decode_many([data, b'{"Order":{"note":"a b"} }', data])


def test_a_warning_that_was_an_error_excuses_nothing():
    codec = wal.JSON(plain("Order", cents=(int, 0)))
    with warnings.catch_warnings(action="error"):
        for _ in range(2):
            with pytest.raises(RuntimeWarning, match="has amount"):
                codec.decode(b'{"Order":{"amount":1}}')


# ------------------------------------------------------------------------------------------------------ cost


@pytest.mark.parametrize("define", [plain, model])
def test_harmless_records_are_not_walked_one_by_one(walks, define):
    factory = (pydantic.Field if define is model else field)(default_factory=lambda: "new")
    line = define("Line", größe=(str, ...), note=(str, factory), parts=(Any, None))
    codec = wal.JSON(define("Order", lines=(list[line], ...), paid=(bool, False)))
    old = '{"Order":{"lines":[{"größe":"tea"}]} }'.encode()
    later = b'{"Order":{"lines":[],"comment":"a","__droppable__":["comment"]} }'
    for data in [old, later] * 5:
        codec.decode(data)
        codec.decode_many([data, old, later])
    assert len(walks) == 2  # once more, after the factory was found constant


def test_an_unchanged_class_without_a_probe_is_not_walked(walks):
    cls, without, with_address = orders("zip", "union", gained=False)
    values = [cls(to=without), cls(to=with_address)] * 5
    assert wal.JSON(cls).decode_many(wal.JSON(cls).encode_many(values)) == values
    assert walks == []


# ------------------------------------------------------------------------------------------- kinds of log


@pytest.mark.parametrize("define", [plain, model])
def test_a_storage_refuses_an_entry_and_opens_again_with_the_later_class(backend, define):
    def registry(**fields):
        return wal.RecordRegistry(entry=define("Paid", (wal.JSONRecord, wal.LogEntry), index=(int, wal.NEXT), **fields))

    async def open_in_asyncio():
        await wal.aio.open_storage(place, registry=registry())

    place, later = backend(), registry(fee=(int, 0))
    with wal.open_storage(place, registry=later)[0] as storage:
        storage.save(None, [later.entry(fee=5)] * 3)
    for attempt in lambda: wal.open_storage(place, registry=registry()), lambda: asyncio.run(open_in_asyncio()):
        with pytest.raises(wal.RecordDecodeError, match="has fee, which is no field of Paid"):
            attempt()
    storage, recovered = wal.open_storage(place, registry=later)
    with storage:
        assert [each.fee for each in (*recovered.entries, *storage.entries(1, 4))] == [5] * 6


def test_a_value_log_refuses_only_the_value_with_the_field(backend):
    place, earlier, later = backend(), texts(plain, "Order", "item"), texts(plain, "Order", "item", "note")
    for cls in earlier, later:
        with wal.open(place, codec=wal.JSON(cls)) as log:
            log.append(cls(item="lamp"))
    with wal.open(place, codec=wal.JSON(earlier)) as log:
        values = iter(log)
        assert next(values) == (1, earlier(item="lamp"))
        with pytest.raises(wal.RecordTypeError, match="has note"):
            next(values)


def test_a_job_with_an_unknown_field_becomes_a_whole_dead_letter(path):
    earlier, later = texts(plain, "Email", "to"), texts(plain, "Email", "to", "cc")
    with wal.Queue(path, wal.JSON(later)) as queue:
        queue.put(later(cc="ada"))
    with wal.Queue(path, wal.JSON(earlier), attempts=1) as queue, suppress(wal.RecordTypeError), queue.take():
        pytest.fail("the job was handed out without its field")
    with wal.Queue(path, wal.JSON(later)) as queue:
        assert [each.job for each in queue.failed()] == [later(cc="ada")]
