"""A run of values is decoded in one call, with the results, errors and warnings of one call for each."""

from dataclasses import dataclass, make_dataclass

import pytest

import wal


@wal.stored_as("Put.2", upgrades={"Put": lambda old: {"key": old["name"]}})
@dataclass
class Put:
    key: str
    value: str = "default"


@dataclass
class Clear:
    def __bool__(self):
        return False


def test_a_union_with_defaults_needs_no_call_for_each_value():
    codec = wal.JSON(Put, Clear)
    codec._decoders.clear()
    datas = [b'{"Put.2":{"key":"a","value":"b"}}', b'{"Clear":{}}', b'{"Put.2":{"key":"c"}}']
    assert codec.decode_many(datas) == [Put("a", "b"), Clear(), Put("c")]


def test_an_old_name_within_a_run_is_upgraded():
    datas = [b'{"Clear":{}}', b'{"Put":{"name":"a"}}', b'{"Clear":{}}']
    assert wal.JSON(Put, Clear).decode_many(datas) == [Clear(), Put("a"), Clear()]


def test_a_renamed_field_within_a_run_is_warned_about():
    cls = make_dataclass("Pay", [("cents", int, 0)])
    with pytest.warns(RuntimeWarning, match="has amount, which is no field"):
        values = wal.JSON(cls).decode_many([b'{"Pay":{"cents":1}}', b'{"Pay":{"amount":2}}', b'{"Pay":{"cents":3}}'])
    assert values == [cls(1), cls(0), cls(3)]


@pytest.mark.parametrize("classes", [[Clear], [Put, Clear]], ids=len)
@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"{}",
        b'{"Clear":null}',
        b'{"Clear":{}',
        b'{"Clear":{}}' * 2,
        b'{"Clear":{},"Put.2":{"key":""}}',
        b'{"A":{}}',
    ],
)
def test_a_malformed_value_within_a_run_is_rejected(classes, data):
    with pytest.raises(wal.RecordTypeError):
        wal.JSON(*classes).decode_many([b'{"Clear":{}}', data, b'{"Clear":{}}'])


def test_an_oversized_list_is_refused_before_all_of_it_is_encoded(path):
    decoded = []
    cls = make_dataclass("Page", [("text", str)], namespace={"__post_init__": lambda self: decoded.append(1)})
    with wal.open(path, codec=wal.JSON(cls), keep=wal.Keep(consumed=True, bytes=2_000_000)) as log:
        with pytest.raises(wal.EntryTooLargeError):
            log.extend([cls("x" * 200_000)] * 1000)
    assert len(decoded) < 20
