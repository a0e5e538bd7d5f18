"""Any object with ``dumps`` and ``loads`` is a codec."""

import asyncio
import json
import marshal
import pickle
import tomllib
from types import SimpleNamespace

import pytest

import wal

VALUES = [{"name": "füß 🎈"}, {"name": ""}]
TOML = SimpleNamespace(dumps=lambda value: f"name = '{value['name']}'", loads=tomllib.loads)  # it reads only text
BINARY = SimpleNamespace(dumps=lambda value: value["name"].encode(), loads=lambda data: {"name": data.decode()})

each_serializer = pytest.mark.parametrize(
    "codec", [json, pickle, marshal, TOML, BINARY], ids=["json", "pickle", "marshal", "toml", "binary"]
)


@each_serializer
def test_values_come_back_also_where_nothing_was_written(path, codec):
    with wal.open(path, codec=codec) as log:
        log.append(VALUES[0])
        log.extend(VALUES[1:])
        assert [value for _, value in log] == VALUES
    with wal.open(path, "r", codec=codec) as reader:
        assert [value for _, value in reader] == VALUES
    with wal.consumer(path, "shipper", codec=codec) as consumer:
        assert consumer.poll() == [*enumerate(VALUES, 1)]


@each_serializer
def test_a_queue_takes_a_serializer(path, codec):
    with wal.Queue(path, codec) as queue:
        queue.put(VALUES[0])
    with wal.Queue(path, codec) as queue, queue.take() as job:
        assert job == VALUES[0]


def test_asyncio_takes_a_serializer(path):
    async def main():
        async with wal.aio.open(path, codec=json) as log:
            await log.append(VALUES[0])
        async with wal.aio.consumer(path, "shipper", codec=json) as consumer:
            return await consumer.poll()

    assert asyncio.run(main()) == [(1, VALUES[0])]


def test_text_is_stored_as_utf_8(path):
    with wal.open(path, codec=TOML) as log:
        log.append(VALUES[0])
    with wal.open(path, "r") as raw:
        assert raw[1] == "name = 'füß 🎈'".encode()


def test_a_reader_with_a_module_for_its_codec_can_be_pickled(path):
    with wal.open(path, codec=json) as log:
        log.append((1, 2))
    with wal.open(path, "r", codec=json) as reader, pickle.loads(pickle.dumps(reader)) as copy:
        assert copy[1] == [1, 2]


def test_encode_and_decode_come_first(path):
    with wal.open(path, codec=SimpleNamespace(encode=str.encode, decode=bytes.decode, dumps=repr, loads=repr)) as log:
        log.append("a")
        assert log[1] == "a"


def test_a_value_that_dumps_rejects_is_not_written(path):
    with wal.open(path, codec=json) as log:
        with pytest.raises(TypeError, match="not JSON serializable"):
            log.extend([1, {2}])
        assert log.append(3) == 1
