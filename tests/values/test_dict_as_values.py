"""A dict that is passed in place of a list of values."""

import asyncio
import builtins
import json
import warnings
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


def test_a_dict_warns_the_caller_and_its_keys_are_stored(log, save):
    for kind in dict, OrderedDict, Counter, Attributes, getattr(builtins, "frozendict", dict):
        with pytest.warns(RuntimeWarning, match="only the keys") as caught:
            indexes = save(kind(ORDER))
        assert [warning.filename for warning in caught] == [__file__]
        assert [log[index] for index in indexes] == list(kind(ORDER))


def test_nothing_is_stored_if_the_warning_is_an_error(log, save):
    with warnings.catch_warnings(action="error"), pytest.raises(RuntimeWarning):
        save(ORDER)
    assert log.append("next") == 1


def test_keys_alone_do_not_warn(log, save):
    with warnings.catch_warnings(action="error"):
        for keys in dict.fromkeys(ORDER), ORDER.keys(), list(ORDER), {}:
            assert [log[index] for index in save(keys)] == list(keys)


def test_a_dict_warns_the_caller_in_asyncio(path):
    async def extend():
        async with wal.aio.open(path, codec=json) as log:
            return await log.extend(ORDER)

    with pytest.warns(RuntimeWarning, match="only the keys") as caught:
        assert asyncio.run(extend()) == range(1, 3)
    assert [warning.filename for warning in caught] == [__file__]
