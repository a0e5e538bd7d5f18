"""A read of a few values is looked up without a cursor, but gives the results and the errors of one."""

import shutil
from collections import Counter
from random import Random

import pytest

import wal
import wal.aio
from support.damage import flip_bit, overwrite, truncate
from support.tasks import run
from support.unsynced import UNSYNCED, Unsynced
from wal._segments.format.value_batch import LOG
from wal._values.local.shared_writer import SharedWriter


def open_writer(path, segment_bytes=60_000):
    return wal.Log(path, None, fs=UNSYNCED, segment_bytes=segment_bytes)


def append_some(log, rng, saves):
    """Return the new values by their indexes."""
    added = {}
    for _ in range(saves):
        lengths = rng.choice([[100], [0, 100, 101], [100, 3000]])
        values = [rng.randbytes(rng.choice(lengths)) for _ in range(rng.choice([1, 1, 1, 3, 40]))]
        added |= zip(log.extend(values), values, strict=True)
    return added


def outcome(read, *arguments):
    """Return what an iterable yields, and the error that ends it."""
    found = []
    try:
        found += read(*arguments)
    except wal.WALError as error:
        return found, (type(error), str(error))
    return found, None


class Readers:
    """Two readers of a log that stay open, one of which must always use a cursor."""

    def __init__(self, path):
        self.short, self.plain, self.counts = wal.open(path, "r"), wal.open(path, "r"), Counter()
        find = self.short._source.find_values

        def counting(indexes):
            self.counts["looked up" if (found := find(indexes)) else "passed on"] += 1
            return found

        self.short._source.find_values, self.plain._source.find_values = counting, lambda indexes: []
        assert [*self.short] == [*self.plain]  # which leaves checkpoints

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.short.close()
        self.plain.close()

    def compare(self, rng, places):
        """Read near some indexes, and from the end."""
        count = rng.choice([0, 1, 2, 10, 32, 33])
        start = rng.choice(places) - rng.randint(0, count)
        for read in (
            lambda log: log.read(start, start + count),
            lambda log: log[start : start + count],
            lambda log: log[start + count : start : -3],
            lambda log: log[-max(count, 1) :],
            lambda log: [log[start], log[-1], log.first_index, log.last_index, len(log)],
        ):
            found = outcome(read, self.short)
            assert found == outcome(read, self.plain), (start, count)
            self.counts[found[1] and found[1][0]] += 1


@pytest.mark.one_quick_case
@pytest.mark.parametrize("seed", range(2))
def test_short_reads_agree_with_the_cursor_beside_appends_trims_and_new_writers(path, seed):
    rng = Random(seed)
    with open_writer(path) as log:
        values = append_some(log, rng, 30)
    with Readers(path) as readers:
        for _ in range(4):
            with open_writer(path) as log:
                for _ in range(12):
                    values |= append_some(log, rng, 3)
                    if rng.random() < 0.15:
                        log.trim(rng.randint(log.first_index, log.last_index))
                    first, last = log.first_index, log.last_index
                    readers.compare(rng, [1, first, rng.randint(first, last), last + 1])
                    assert readers.short[-10:] == [values[index] for index in range(max(last - 9, first), last + 1)]
                    assert (readers.short.first_index, readers.short.last_index) == (first, last)
            readers.compare(rng, [last + 1])
        assert min(readers.counts[each] for each in ("looked up", "passed on", wal.CompactedError)) > 5


@pytest.mark.one_quick_case
@pytest.mark.posix("deleting an open file")
@pytest.mark.parametrize("has_writer", [False, True])
@pytest.mark.parametrize("how", ["moved", "deleted", "emptied"])
def test_short_reads_return_nothing_of_a_log_that_was_replaced(path, how, has_writer):
    directory, rng = path / "log", Random(0)
    with open_writer(directory) as old:
        for index in range(1, 601):
            old.append(b"old %100d" % index)
        with Readers(directory) as readers:
            assert readers.short[-2:] == old[599:]
            if how == "moved":  # its writer still holds the lock on the ``tail`` that the reader has open
                directory.rename(path / "old")
            else:
                old.close()
                for each in directory.iterdir():
                    shutil.rmtree(each) if each.is_dir() else each.unlink()
                if how == "deleted":
                    directory.rmdir()
            readers.compare(rng, [300])
            assert not outcome(readers.short.read, 300, 305)[0]
            with open_writer(directory) as new:
                for index in range(1, 501):  # at the same offsets
                    new.append(b"new %100d" % index)
                if not has_writer:
                    new.close()
                assert readers.short.last_index == 500
                assert readers.short[-2:] == [b"new %100d" % 499, b"new %100d" % 500]
                for _ in range(10):
                    readers.compare(rng, [1, 300, 500, 600])


def test_a_short_read_of_a_damaged_log_gives_the_values_that_were_saved_or_the_cursors_error(path):
    """Like ``log[i]``, it may succeed where the cursor stumbles on its way to the first value."""
    rng, counts = Random(0), Counter()
    with open_writer(path) as log:
        values = append_some(log, rng, 40)
    with Readers(path) as readers:
        for _ in range(100):
            index = rng.choice([index for index, value in values.items() if value])
            segment, data = next(
                (each, data) for each in path.glob("*.wal") if values[index] in (data := each.read_bytes())
            )
            at = data.index(values[index])
            damage = rng.choice(["value", "near", "near", "cut"])
            if damage == "cut":
                truncate(segment, at)
            else:
                flip_bit(segment, 8 * (at if damage == "value" else at - rng.randrange(60)) + rng.randrange(8))
            start = max(index + rng.choice([-7, -2, 0, 1, 45]), 1)
            stop = start + rng.randint(2, 12)
            found, error = outcome(readers.short.read, start, stop)
            if error:
                assert (found, error) == outcome(readers.plain.read, start, stop)
            else:
                assert found == [(each, values[each]) for each in range(start, stop) if each in values]
                assert damage == "near" or not start <= index < stop
            counts[error and error[0]] += 1
            segment.write_bytes(data)
    assert min(counts[None], counts[wal.CorruptionError]) > 10


def test_the_first_index_notices_damage_to_a_head_that_it_has_read(path):
    with open_writer(path) as log, wal.open(path, "r") as reader:
        log.extend([b"a", b"b"])
        assert (reader[:], reader[-1:], reader.first_index) == ([b"a", b"b"], [b"b"], 1)
        overwrite(next(path.glob("*.wal")), 30, b"?")
        with pytest.raises(wal.CorruptionError, match="head"):
            reader[-1:]


def test_a_short_read_passes_over_a_gap_as_the_cursor_does(path):
    writer = SharedWriter(UNSYNCED, path, segment_bytes=60_000, sync=False, metadata=LOG)
    writer.commit([b"a"] * 9, 9, 1)
    writer.rotate(11)  # as salvage does for a value that is lost
    writer.commit([b"b"] * 9, 9, 1)
    writer.close()
    with Readers(path) as readers:
        assert [index for index, _ in readers.short.read(8, 13)] == [8, 9, 11, 12]
        for seed in range(20):
            readers.compare(Random(seed), [9, 10, 11])


def test_a_short_read_returns_no_value_that_is_not_synced_yet(path):
    seen = set()

    class Peeking(Unsynced):
        reader = None

        def fdatasync(self, fd):
            if reader := self.reader:
                seen.add(
                    (reader.last_index, *reader[-5:], *reader.read(2, 4), *reader._source.find_values(range(1, 4)))
                )

    with wal.Log(path, None, fs=(fs := Peeking())) as log, wal.open(path, "r") as reader:
        log.extend([b"one", b"two"])
        fs.reader = reader
        log.append(b"three")
        fs.reader = None
        assert (seen, reader[-2:]) == ({(2, b"one", b"two", (2, b"two"))}, [b"two", b"three"])


@pytest.mark.parametrize("length", [10, 5000, 300_000])
def test_short_reads_in_asyncio_return_values_of_any_length(backend, length):
    async def main():
        async with wal.aio.open(backend(), codec=wal.JSON(str)) as log:
            for value in (values := [letter * length for letter in "abcdefgh"]):
                await log.append(value)
            assert await log[:] == await log[-10:] == values
            assert await log[2:7] == values[1:6]
            assert [each async for each in log.read(7, 12)] == [(7, values[6]), (8, values[7])]
            with pytest.raises(wal.UnavailableError, match="Indexes start at 1"):
                await anext(log.read(0, 3))

    run(main)
