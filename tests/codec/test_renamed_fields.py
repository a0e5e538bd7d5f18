"""After a required field was renamed, the advice to give it a default must not stand alone: it loses the value."""

import json
from dataclasses import make_dataclass

import pytest

import wal


def error_for(body, *fields):
    with pytest.raises(wal.RecordTypeError, match="does not fit") as caught:
        wal.JSON(make_dataclass("Issued", fields)).decode(b'{"Issued":%b}' % body)
    return str(caught.value)


CARD = make_dataclass("Card", [("holder", str)])


def test_the_error_names_the_old_field():
    assert "Issued also has owner. If that was renamed" in error_for(b'{"owner":"ada"}', ("holder", str))


def test_the_error_names_an_inner_class_but_none_of_its_keys():
    message = error_for(b'{"cards":[{"secret":1}]}', ("cards", list[CARD]))
    assert "Card also has an unknown field. If that was renamed" in message and "secret" not in message


@pytest.mark.parametrize("keys", [["ada@example.com"], [f"key{number}" for number in range(100)]])
def test_the_error_shows_no_keys_that_are_data(keys):
    message = error_for(json.dumps(dict.fromkeys(keys)).encode(), ("holder", str))
    assert "If that was renamed" in message and keys[0] not in message


@pytest.mark.parametrize("body", [b"{}", b'{"holder":1,"dropped":2}', b"[]", b"7"])
def test_other_errors_suggest_no_renaming(body):
    assert "renamed" not in error_for(body, ("holder", str))
