"""Finding values by index and by time, and what that costs."""

import random
import time

import pytest

import wal
from support.damage import overwrite
from support.unsynced import UNSYNCED, Unsynced
from wal._segments.format.value_batch import LOG, pack, unpack_run
from wal._values.local.cursor import LocalValues
from wal._values.local.shared_writer import SharedWriter


class Counting(Unsynced):
    bytes_read = listings = 0

    def pread(self, fd, length, offset):
        data = super().pread(fd, length, offset)
        self.bytes_read += len(data)
        return data

    def listdir(self, path):
        self.listings += 1
        return super().listdir(path)


def fill(path, values, **options):
    with wal.Log(path, None, fs=UNSYNCED, **options) as log:
        for value in values:
            log.append(value)


def get(values, index):
    with values.cursor(index) as cursor:
        return cursor.read_batch(1)[0]


def test_the_newest_value_does_not_cost_a_segment(path):
    fill(path, (b"%1000d" % index for index in range(1, 2001)))
    fs = Counting()
    assert int(get(LocalValues(fs, path), 2000)) == 2000
    assert fs.bytes_read < 100_000


def test_warm_lookups_stay_cheap_with_many_segments(path):
    fill(path, (b"%4000d" % index for index in range(1, 2001)), segment_bytes=200_000)
    fs = Counting()
    values = LocalValues(fs, path)
    assert values.cursor(1).skip_to_end() == 2000
    fs.bytes_read = fs.listings = 0
    for index in random.Random(1).sample(range(1, 2001), 100):
        assert int(get(values, index)) == index
    assert fs.bytes_read < 100 * 40_000
    assert fs.listings == 0


def test_frames_inside_a_value_are_not_mistaken_for_the_log(path):
    fill(path / "inner", [b"inner"] * 50)
    frames = next((path / "inner").glob("*.wal")).read_bytes()[:2800]
    expected = [bytes(number % 8) + frames for number in range(200)]
    fill(path / "outer", expected)
    for index in range(170, 201):
        assert get(LocalValues(UNSYNCED, path / "outer"), index) == expected[index - 1]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_lookups_agree_with_a_list(path, seed, monkeypatch):
    rng, expected, times = random.Random(seed), [], []
    warm = LocalValues(UNSYNCED, path)
    with wal.Log(path, None, fs=UNSYNCED, segment_bytes=400_000) as log:
        for now in range(10, 3000, 10):
            monkeypatch.setattr(time, "time_ns", lambda now=now: now)
            batch = [rng.randbytes(rng.choice([0, 100, 200, 9000])) for _ in range(rng.choice([1, 1, 1, 5]))]
            log.extend(batch)
            expected += batch
            times += [now] * len(batch)
            index = rng.choice([rng.randint(1, len(expected)), max(len(expected) - rng.randrange(9), 1)])
            assert get(rng.choice([warm, LocalValues(UNSYNCED, path)]), index) == expected[index - 1]
        for moment in 0, 10, 2990, 2991, *rng.sample(range(3000), 8):
            assert warm.index_at(moment) == 1 + sum(each < moment for each in times)


@pytest.mark.parametrize("entry", [1, 126, 16_380, 2**40])
@pytest.mark.parametrize("sizes", [(0, 102, 103, 104, 105), (1, 16_358, 16_359, 1), (1, 16_360, 1)])
def test_runs_of_single_values_are_unpacked_at_every_varint_boundary(entry, sizes):
    values = [b"v" * size for size in sizes]
    assert unpack_run([pack(entry + number, 7 + number, 1, [value]) for number, value in enumerate(values)]) == values


@pytest.mark.parametrize("gap", [0, 100_000])
def test_index_at_does_not_reread_a_large_save_at_each_step(path, gap):
    writer = SharedWriter(UNSYNCED, path, segment_bytes=64_000_000, sync=False, metadata=LOG)
    writer.commit([b"before"], 6, 10)
    if gap:
        writer.rotate(2 + gap)
    writer.commit([bytes(1000)] * 8000, 8_000_000, 20)
    writer.commit([b"after"], 5, 30)
    writer.close()
    for moment, index in (10, 1), (11, gap + 2), (20, gap + 2), (21, gap + 8002), (31, gap + 8003):
        fs = Counting()
        assert LocalValues(fs, path).index_at(moment) == index
        assert fs.bytes_read < 3 * 8_000_000


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_indexing_agrees_with_a_list_while_the_log_grows_and_is_trimmed(path, seed):
    rng, expected, first = random.Random(seed), [], 1
    with wal.Log(path, None, fs=UNSYNCED, segment_bytes=100_000) as log, wal.open(path, "r") as reader:
        for _ in range(200):
            batch = [rng.randbytes(rng.choice([0, 100, 100, 900])) for _ in range(rng.choice([1, 1, 1, 5, 60]))]
            log.extend(batch)
            expected += batch
            if rng.random() < 0.05:
                first = log.trim(rng.randint(first, len(expected)))
            for each in log, reader:
                index = rng.randint(first, len(expected))
                assert each[index] == each[index - len(expected) - 1] == expected[index - 1]
                with pytest.raises(wal.CompactedError if first > 1 else wal.UnavailableError):
                    each[first - 1]
                with pytest.raises(wal.UnavailableError):
                    each[len(expected) + 1]


def test_a_warm_lookup_reads_one_span_and_still_notices_damage(path):
    fill(path, (b"value %100d" % index for index in range(1, 1001)))
    fs = Counting()
    with wal.Log(path, None, fs=fs) as log:
        assert len(log[:]) == 1000
        fs.bytes_read = 0
        assert log[500] == b"value %100d" % 500
        assert fs.bytes_read < 17_000
        [segment] = path.glob("*.wal")
        overwrite(segment, segment.read_bytes().index(log[500]), b"V")
        with pytest.raises(wal.CorruptionError):
            log[500]


def test_a_lookup_does_not_return_a_value_that_is_written_but_not_synced(path):
    seen = []

    class Peeking(Unsynced):
        reader = None

        def fdatasync(self, fd):
            if self.reader:
                with pytest.raises(wal.UnavailableError):
                    self.reader[2]
                seen.append(self.reader[1])

    fs = Peeking()
    with wal.Log(path, None, fs=fs) as log, wal.open(path, "r") as reader:
        log.append(b"one")
        fs.reader = reader
        log.append(b"two")
        fs.reader = None
        assert (set(seen), reader[2]) == ({b"one"}, b"two")
