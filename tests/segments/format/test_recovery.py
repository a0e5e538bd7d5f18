"""Damaged logs on disk: what ``read_wal`` makes of them, and that they can be continued."""

from __future__ import annotations

import random
from collections import Counter
from pathlib import Path

import pytest

import wal
from support.damage import noise
from support.formats import BOTH_FORMATS
from support.frames import frames
from support.images import HERE, load, read, store
from support.unsynced import UNSYNCED
from wal import CommitState, Entry

pytestmark = BOTH_FORMATS


# Reported in https://github.com/etcd-io/etcd/issues/6271: Remnants of a torn write reappeared after shorter records.
@pytest.mark.slow(everywhere=True)
def test_a_torn_save_is_truncated_and_the_log_continues(memory: Path) -> None:
    path = memory / "log"
    with wal.WAL.create(path, fs=UNSYNCED) as log:
        for index in range(1, 10):
            log.save(CommitState(index), [Entry(index, b"entry %d" % index)])
        [segment] = path.glob("*.wal")
        start = frames(segment)[-1].end
        large = [Entry(10 + number, noise(390 + number)) for number in range(15)]
        log.save(CommitState(24), large)
        data = segment.read_bytes()
    end = frames(data)[-1].end
    numbers = random.Random(1)
    for number in range(200):
        size = numbers.randrange(start, end - 8)
        torn = data[:size] + (noise(numbers.randrange(1000)) if number % 2 else b"")
        store({segment.name: torn.ljust(len(data), b"\0")}, path)

        log, _, state, entries = wal.read_wal(path, fs=UNSYNCED)
        assert (len(entries), state) == (9, CommitState(9))
        assert (log.repaired is None) == (not any(torn[start:]))
        log.save(None, [Entry(10, b"short")])  # nothing of the torn save may come back after it
        second = frames(segment)[-1].end
        log.save(None, large[1:])
        log.close()
        assert wal.WALReader(path).read_all()[2:] == ([*entries, Entry(10, b"short"), *large[1:]], None)

        again = segment.read_bytes()[: second + numbers.randrange(5000)]
        store({segment.name: again.ljust(len(data), b"\0")}, path)  # torn at almost the same place
        log, _, _, entries = wal.read_wal(path, fs=UNSYNCED)
        log.close()
        assert entries[9:] == [Entry(10, b"short")]


@pytest.mark.slow
def test_a_writer_does_what_a_reader_says(memory: Path) -> None:
    """It refuses damage and changes nothing, or truncates exactly the torn write, and keeps a copy."""
    path, numbers = memory / "log", random.Random(1)
    outcomes: Counter[str] = Counter()
    for has_save_marks in True, False:
        options = {"segment_bytes": 4096, "save_marks": has_save_marks, "replace": True}
        with wal.WAL.create(path, b"node", fs=UNSYNCED, **options) as log:
            for index in range(1, 100):
                log.save(CommitState(index), [Entry(index, noise(index)), Entry(index + 1, b"replaced")])
            files = load(path)
        for _ in range(100):
            name = numbers.choice([*files, max(files), max(files)])
            end = frames(files[name])[-1].end
            start = numbers.choice([numbers.randrange(end), max(0, end - numbers.randrange(200))])
            lost = numbers.choice([b"\0", b"\xff", bytes(8), noise(8), bytes(100), noise(100)])
            data = files[name][:start] + lost + files[name][start + len(lost) :]
            damaged = {**files, name: numbers.choice([data, data, data[:start]])}
            store(damaged, path)
            records, error = read(damaged)

            if error and not isinstance(error, wal.TornWriteError):
                with pytest.raises(type(error)) as caught:
                    wal.read_wal(path, fs=UNSYNCED)
                assert str(caught.value) == str(error).replace(str(HERE), str(path))
                assert load(path) == damaged
                assert not list(path.glob("*.broken"))
                outcomes["refused"] += 1
                continue

            opened, _, _, entries = wal.read_wal(path, fs=UNSYNCED, save_marks=has_save_marks)
            report = opened.repaired
            assert entries == without_replaced(records)
            assert (report is None) == (error is None)
            if report and isinstance(error, wal.TornWriteError):
                assert (report.offset, report.reason) == (error.offset, error.reason)
                assert report.backup
                assert report.backup.read_bytes() == damaged[max(files)][error.offset :].rstrip(b"\0")
            more = Entry(opened.last_index + 1, b"more")
            opened.save(None, [more])
            opened.close()
            assert wal.WALReader(path).read_all()[2:] == ([*entries, more], None)
            outcomes["truncated" if report else "read"] += 1
        store({}, path)
    assert outcomes.keys() == {"refused", "truncated", "read"}


def without_replaced(records: list[wal.LogRecord]) -> list[Entry]:
    entries: list[Entry] = []
    for record in records:
        if isinstance(record.value, Entry):
            entries[record.value.index - 1 :] = [record.value]
    return entries
