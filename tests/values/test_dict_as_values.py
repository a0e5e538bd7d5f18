"""A dict or a buffer that is passed in place of a list of values."""

import builtins
import ctypes
import json
import mmap
from collections import Counter, OrderedDict

import pytest

import wal

ORDER = {"note": None, "cents": 0}


class Attributes(dict):
    def __init__(self, items):
        super().__init__(items, values=1)
        self.__dict__ = self


@pytest.fixture(params=[json, wal.JSON(str)], ids=["json", "wal.JSON"])
def log(request, backend):
    with wal.open(backend(), codec=request.param) as log:
        yield log


@pytest.fixture(params=["extend", "conditional", "submit"])
def save(request, log):
    return {
        "extend": log.extend,
        "conditional": lambda values: log.extend(values, expected_index=log.last_index + 1),
        "submit": lambda values: log.submit(values).wait(),
    }[request.param]


def test_a_dict_is_refused_and_a_list_of_its_keys_is_stored(log, save):
    for kind in dict, OrderedDict, Counter, Attributes, getattr(builtins, "frozendict", dict):
        last = log.last_index
        with pytest.raises(TypeError, match=r"only the keys .* list\(value\)"):
            save(kind(ORDER))
        assert log.last_index == last
        assert [log[index] for index in save(list(kind(ORDER)))] == list(kind(ORDER))


def test_a_view_of_the_keys_is_stored(log, save):
    assert [log[index] for index in save(ORDER.keys())] == list(ORDER)


def test_a_buffer_is_not_stored_byte_by_byte(path):
    with wal.open(path) as log, mmap.mmap(-1, 3) as mapped:
        for buffer in mapped, ctypes.create_string_buffer(b"abc"):
            with pytest.raises(TypeError, match="is one value"):
                log.extend(buffer)
        assert len(log) == 0
