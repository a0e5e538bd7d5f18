"""Arguments with which ``extend`` would store pieces of a value, or ``trim`` would remove every value."""

import json
import math
import time
from collections import ChainMap, Counter
from datetime import datetime
from types import MappingProxyType

import pytest

import wal
from support.either_api import done, entered
from support.tasks import run

pytestmark = pytest.mark.parametrize("api", [wal, wal.aio], ids=["blocking", "asyncio"])


def adding_calls(log):
    return [log.extend, log.submit] if hasattr(log, "submit") else [log.extend]


@pytest.mark.parametrize(
    "mapping", [{"a": 1}, {"a": None}, Counter("a"), MappingProxyType({"a": 1}), ChainMap({"a": 1})]
)
def test_a_mapping_is_refused(backend, api, mapping):
    async def main():
        async with entered(api.open(backend(), codec=json)) as log:
            for call in adding_calls(log):
                with pytest.raises(TypeError, match=r"append\(value\), or pass list\(value\)"):
                    await done(call(mapping))
            await done(log.append(dict(mapping)))
            await done(log.extend(list(mapping)))
            await done(log.extend(mapping.keys()))

    run(main)
    with wal.open(backend(), "r", codec=json) as log:
        assert log[1:] == [dict(mapping), "a", "a"]


@pytest.mark.parametrize("buffer", [b"secret", bytearray(b"secret"), memoryview(b"secret"), "secret"], ids=type)
def test_a_buffer_or_a_string_is_refused(backend, api, buffer):
    async def main():
        async with entered(api.open(backend(), codec=json)) as log:
            for call in adding_calls(log):
                with pytest.raises(TypeError, match="is one value") as caught:
                    await done(call(buffer))
                assert "secret" not in str(caught.value)
            assert await done(log.append("first")) == 1

    run(main)


def test_trim_refuses_a_time_or_an_index_past_the_end(backend, api):
    async def main():
        async with entered(api.open(backend())) as log:
            await done(log.extend([b"value"] * 3))
            last_week = int(time.time()) - 7 * 86_400
            refusals = {TypeError: [last_week + 0.5, datetime.now(), math.inf], wal.UnavailableError: [last_week, 5]}
            for error, arguments in refusals.items():
                for before in arguments:
                    with pytest.raises(error, match=r"index_at\(time\).*last_index \+ 1"):
                        await done(log.trim(before))
            for before in await done(log.index_at(last_week)), -5, 1.0:
                assert await done(log.trim(before)) == 1
            assert await done(log.trim(4)) == 4

    run(main)


def test_trim_past_the_end_reports_a_log_that_cannot_be_used(api, tmp_path):
    async def main():
        url = (tmp_path / "store").as_uri()
        async with entered(api.open(url)) as log:
            with wal.open(url) as successor:
                index = successor.append(b"value")
            with pytest.raises(wal.FencedError):
                await done(log.append(b"too late"))
            with pytest.raises(wal.FencedError):
                await done(log.trim(index + 1))
        async with entered(api.open(tmp_path / "directory")) as log:
            pass
        with pytest.raises(wal.WALClosedError):
            await done(log.trim(2))

    run(main)
