"""How a series in etcd is read in pages. etcd walks over all keys of a range, even if it returns only a few."""

from bisect import bisect_left
from random import Random

import pytest

import wal
from support.servers import Etcd
from wal._remote.stores import etcd


class CountingEtcd:
    """Answers requests for ranges, and counts the keys in them."""

    name, poll_s = "etcd", 1

    def __init__(self, numbers, other_keys=()):
        self._keys = sorted([*(b"orders/log/%020d" % number for number in numbers), *other_keys])
        self.walked = self.requests = 0
        self.series = etcd.EtcdSeries(self, "orders/log", 1000)

    def call(self, method, request):
        fields = etcd.parse(request)
        (first,), (stop,), (limit,) = fields[1], fields[2], fields[3]
        keys = self._keys[bisect_left(self._keys, first) : bisect_left(self._keys, stop)]
        self.walked, self.requests = self.walked + len(keys), self.requests + 1
        found = [etcd.message(_1=key, _5=key) for key in keys[:limit]]
        return ({2: found} if found else {}) | ({3: [1]} if len(keys) > limit else {})


def test_reading_a_series_walks_over_each_key_twice():
    server = CountingEtcd(range(1, 4001))
    assert [number for number, _ in server.series.objects(1)] == [*range(1, 4001)]
    assert server.walked <= 2 * 4000
    assert server.requests <= 4000 / etcd.PAGE_OBJECTS + 6


def test_listing_a_series_walks_over_each_key_twice(monkeypatch):
    monkeypatch.setattr(etcd, "PAGE_KEYS", 50)
    server = CountingEtcd(range(1, 4001))
    assert [*server.series.numbers()] == [*range(1, 4001)]
    assert server.walked <= 2 * 4000


def test_a_short_series_takes_one_request():
    server = CountingEtcd(range(1, 5))
    assert len([*server.series.objects(1)]) == 4
    assert server.requests == 1


@pytest.mark.parametrize("seed", range(20))
def test_pages_cross_gaps_and_the_keys_of_other_logs(monkeypatch, seed):
    random = Random(seed)
    monkeypatch.setattr(etcd, "PAGE_KEYS", random.randint(1, 8))
    numbers = sorted(random.sample(range(1, 200), random.choice([3, 50, 190])))
    others = [b"orders/log/%020d/log/%d" % (at, n) for at in random.sample(range(200), 4) for n in range(seed * 3)]
    series, start = CountingEtcd(numbers, others).series, random.randint(1, 100)
    expected = [number for number in numbers if number >= start]
    assert [*series.numbers(start)] == expected
    assert [*series.objects(start)] == [(number, b"orders/log/%020d" % number) for number in expected]


@pytest.mark.server
@pytest.mark.slow
def test_a_request_that_is_too_large_names_the_setting(tmp_path, request):
    if Etcd.missing:
        pytest.skip(Etcd.missing)
    server = Etcd(tmp_path / "etcd", options=["--max-request-bytes=100000"])
    request.addfinalizer(server.kill)
    for size in 200_000, 1_000_000:  # etcd refuses the first, and its gRPC server the second
        with pytest.raises(wal.WALFailedError, match="max_request_bytes"), wal.open(server.store("orders")) as log:
            log.append(bytes(size))
    with wal.open(server.store("orders", max_request_bytes=100_000)) as log:
        with pytest.raises(ValueError, match="split them"):
            log.append(bytes(200_000))
        assert log.append(bytes(50_000)) == 1
