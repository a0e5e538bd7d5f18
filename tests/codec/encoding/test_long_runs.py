"""A long run is decoded in parts, with the results and the refusals of decoding each value alone."""

from collections import deque
from dataclasses import dataclass

import attrs
import pydantic
import pytest

import wal


@dataclass
class Plain:
    text: str
    count: int = 0


@attrs.define
class Converting:
    text: str = attrs.field(converter=str.lower)
    count: int = attrs.field(default=0, converter=int)


class Model(pydantic.BaseModel):
    text: str
    count: int = 0


def outcome(decode):
    try:
        return decode()
    except wal.RecordTypeError as error:
        return str(error)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("cls", [Plain, Converting, Model])
@pytest.mark.parametrize("replacement", [b',"count":7', b"", b',"count":7,"gone":1', b',"count":"x"', b',"count":'])
@pytest.mark.parametrize("sequence", [list, deque])
def test_a_changed_value_is_noticed_in_any_part(cls, replacement, sequence, monkeypatch):
    monkeypatch.setattr("wal._codec.encoding.bulk.JOINED_BYTES", 100)
    codec = wal.JSON(cls)
    for changed in range(8):
        datas = [codec.encode(cls(text="x" * number, count=7)) for number in range(8)]
        datas[changed] = datas[changed].replace(b',"count":7', replacement)
        alone = outcome(lambda datas=datas: [codec.decode(data) for data in datas])
        assert outcome(lambda datas=datas: codec.decode_many(sequence(datas))) == alone
