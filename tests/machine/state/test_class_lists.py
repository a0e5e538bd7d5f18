"""The list of classes in a default snapshot."""

import msgspec
import pytest

from wal._machine.state.class_lists import add_classes, split_classes

NAMES = ["class Größe", "class Paid.2"]


@pytest.mark.parametrize("keys", [0, 1, 15, 16, 70_000])
def test_the_list_is_the_first_key_of_the_map(keys):
    state = {str(number): number for number in range(keys)}
    listed = add_classes(NAMES, data := msgspec.msgpack.encode(state))
    assert [*msgspec.msgpack.decode(listed).items()] == [("__droppable__", NAMES), *state.items()]
    names, rest = split_classes(listed)
    assert names == NAMES
    assert msgspec.msgpack.decode(rest) == msgspec.msgpack.decode(data) == state


@pytest.mark.parametrize("keys", [0, 70_000])
@pytest.mark.parametrize("items", [1, 70_000])
def test_a_key_of_the_program_is_not_taken_for_the_list(keys, items):
    state = {"__droppable__": ["class Paid"] * items} | dict.fromkeys(map(str, range(keys)))
    data = msgspec.msgpack.encode(state)
    assert split_classes(data) == ([], data)
    assert msgspec.msgpack.decode(split_classes(add_classes(NAMES, data))[1]) == state
