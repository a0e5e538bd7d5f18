"""After a required field was renamed, the advice to give it a default must not stand alone: it loses the value."""

from dataclasses import field, make_dataclass

import pytest

import wal


def error_for(body, *fields):
    with pytest.raises(wal.RecordTypeError, match="does not fit") as caught:
        wal.JSON(make_dataclass("Issued", fields)).decode(b'{"Issued":%b}' % body)
    return str(caught.value)


CARD = make_dataclass("Card", [("holder", str)])


def test_the_error_names_the_old_field():
    assert "Issued also has owner. If that was renamed" in error_for(b'{"owner":"ada"}', ("holder", str))


def test_the_error_names_the_old_field_of_an_inner_class():
    assert "Card also has owner. If that was renamed" in error_for(
        b'{"cards":[{"owner":"ada"}]}', ("cards", list[CARD])
    )


def test_the_error_shows_no_key_in_a_hidden_field():
    message = error_for(b'{"card":{"token-5f3a9c":1}}', ("card", CARD, field(repr=False)))
    assert "If that was renamed" in message and "5f3a9c" not in message


@pytest.mark.parametrize("body", [b"{}", b'{"holder":1,"dropped":2}', b"[]", b"7"])
def test_other_errors_suggest_no_renaming(body):
    assert "renamed" not in error_for(body, ("holder", str))
