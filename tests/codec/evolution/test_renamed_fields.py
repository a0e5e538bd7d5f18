"""After a required field was renamed, the error must not advise a default, which would lose the value."""

import json
from dataclasses import field, make_dataclass

import pytest

import wal


def error_for(body, *fields):
    with pytest.raises(wal.RecordTypeError, match="does not fit") as caught:
        wal.JSON(make_dataclass("Issued", fields)).decode(b'{"Issued":%b }' % body)
    return str(caught.value)


CARD = make_dataclass("Card", [("holder", str)])


@pytest.mark.parametrize(
    ("body", "declared", "cls"),
    [(b'{"owner":"ada"}', ("holder", str), "Issued"), (b'{"cards":[{"owner":"ada"}]}', ("cards", list[CARD]), "Card")],
)
def test_the_error_names_the_old_field_and_advises_no_default(body, declared, cls):
    message = error_for(body, declared)
    assert f"has owner, which is no field of {cls}" in message and 'stored_as("Issued.2"' in message
    assert "default" not in message and "ada" not in message


def test_the_error_shows_no_key_within_a_hidden_field():
    message = error_for(b'{"cards":[{"secret":1}]}', ("cards", list[CARD], field(repr=False)))
    assert "has a key, which is no field of Card" in message and "secret" not in message


@pytest.mark.parametrize("keys", [["ada@example.com"], [f"key{number}" for number in range(100)]])
def test_the_error_shows_no_keys_that_are_data(keys):
    message = error_for(json.dumps(dict.fromkeys(keys)).encode(), ("holder", str))
    assert "If you have renamed" in message and keys[0] not in message


@pytest.mark.parametrize("body", [b"{}", b'{"holder":1}', b"[]", b"7"])
def test_other_errors_suggest_no_renaming(body):
    assert "renamed" not in error_for(body, ("holder", str))
