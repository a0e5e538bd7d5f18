"""Where unions with names end: at pydantic, at converters, at tags, and at a depth."""

from dataclasses import dataclass, field, make_dataclass

import attrs
import msgspec
import pydantic
import pytest

import wal


@dataclass
class Number:
    value: int


@dataclass
class Sum:
    terms: list[Number | Sum]


@dataclass
class Word:
    text: str


def test_a_field_removed_inside_a_model_is_noticed_if_its_union_is_also_used_outside():
    def classes(*fields):
        word = make_dataclass("Word", [("text", str), *fields])
        type Token = Number | word
        model = pydantic.create_model("Model", token=(Token, ...))
        return make_dataclass("Page", [("tokens", list[Token]), ("model", model)]), model, word

    page, model, word = classes(("language", str))
    data = wal.JSON(page).encode(value := page([Number(1)], model(token=word("a", "en"))))
    assert wal.JSON(page).decode(data) == value
    with pytest.raises(wal.RecordTypeError, match="language, which is no field of Word"):
        wal.JSON(classes()[0]).decode(data)


def test_members_that_a_hook_builds_from_dicts_are_stored_without_names():
    @attrs.define
    class Page:
        tokens: list[Number | Word] = attrs.field(converter=list)

        def __attrs_post_init__(self):
            self.tokens = [(Word if "text" in t else Number)(**t) if type(t) is dict else t for t in self.tokens]

    page, data = Page([Number(1), Word("a")]), b'{"Page":{"tokens":[{"value":1},{"text":"a"}]} }'
    assert (wal.JSON(Page).encode(page), wal.JSON(Page).decode(data)) == (data, page)


def tagged(*fields):
    started = msgspec.defstruct("Started", [], tag=True)
    ended = msgspec.defstruct("Ended", [("code", int), *fields], tag=True)
    return make_dataclass("Job", [("steps", list[started | ended], field(default_factory=list))]), started, ended


def wrap(job):
    return {"steps": [{old["type"]: old} for old in job["steps"]]}


def test_tagged_structs_that_gain_a_union_are_refused_until_an_upgrade_wraps_them(memory):
    job, started, ended = tagged()
    steps = [started(), ended(1)]
    data = wal.JSON(job).encode(job(steps))
    with wal.StateMachine(memory, lambda state, event: state.steps.extend(steps), job()) as machine:
        machine.update(b"")
        machine.snapshot()

    job, started, ended = tagged(("result", Number | Word | None, None))
    advice, expected = r'wrap each, as in \{old\["type"\]: old\}', job([started(), ended(1)])
    with pytest.raises(wal.RecordTypeError, match=advice):
        wal.JSON(job).decode(data)
    with pytest.raises(wal.RecordTypeError, match=advice):
        wal.StateMachine(memory, pytest.fail, job())
    with wal.StateMachine(memory, pytest.fail, job(), version=1, upgrades={0: wrap}) as machine:
        assert machine.state == expected
    job, started, ended = tagged(("result", Number | Word | None, None))
    wal.stored_as("Job.2", upgrades={"Job": wrap})(job)
    assert wal.JSON(job).decode(data) == job([started(), ended(1)])


def tree(levels):
    return Sum([tree(levels - 1)]) if levels else Number(1)


def under(frames, call):
    return under(frames - 1, call) if frames else call()


def test_the_deepest_tree_that_is_saved_can_be_read_from_a_much_deeper_stack():
    codec = wal.JSON(Sum)
    data = codec.encode(tree(30))
    assert under(200, lambda: codec.decode(data)) == tree(30)
    with pytest.raises(wal.RecordTypeError, match="nested in more than 30 classes"):
        codec.encode(tree(31))


def test_the_deepest_state_that_is_saved_opens_from_a_much_deeper_stack(memory):
    def grow(state, levels):
        state.terms = tree(levels).terms

    with wal.StateMachine(memory, grow, Sum([]), codec=wal.JSON(int)) as machine:
        machine.update(30)
        machine.snapshot()
    with under(200, lambda: wal.StateMachine(memory, pytest.fail, Sum([]), codec=wal.JSON(int))) as machine:
        assert machine.state == tree(30)
    with pytest.raises(wal.RecordTypeError, match="nested in more than 30 classes"):
        wal.StateMachine(memory, grow, tree(31), codec=wal.JSON(int))
