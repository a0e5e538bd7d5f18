"""What is specific to the packed format. Everything else runs in both formats."""

import pytest

import wal
from support.damage import remove_footer
from support.frames import BATCH, CRC, ENTRY, METADATA, SNAPSHOT, STATE, frames, types
from support.logs import SMALL, read, segments, tree
from wal import CommitState, Entry
from wal._segments.format import decoder, layout


def test_the_entries_of_a_save_are_one_frame(path):
    with wal.WAL.create(path, packed=True) as log:
        log.save(CommitState(1), map(Entry, range(1, 1000)))
    assert types(segments(path)[0]) == [CRC, METADATA, SNAPSHOT, BATCH, BATCH, STATE]


def test_a_large_save_is_split_into_batches(path):
    entries = [Entry(index, bytes([index]) * 80_000) for index in range(1, 6)]
    with wal.WAL.create(path, packed=True) as log:
        log.save(None, entries)
        assert log.entries(2, 6) == entries[1:]
    assert (types(segments(path)[0])[4:], read(path).entries) == ([BATCH] * 3, entries)


@pytest.mark.parametrize("choice", [False, True])
def test_a_log_keeps_the_format_that_it_was_created_with(path, choice):
    wal.WAL.create(path, packed=choice).close()
    for index in range(1, 4):
        with wal.WAL.open(path, packed=not choice, segment_bytes=SMALL) as log:
            log.save(None, [Entry(index, bytes(SMALL))])
            assert (log.packed, types(segments(path)[-1])[-1]) == (choice, BATCH if choice else ENTRY)
    with wal.WAL.open(path) as log:
        log.save_snap(wal.SnapshotMarker(3))
        for committed in range(3, 203):  # more than recovery reads at first
            log.submit(CommitState(committed), None)
    with wal.WAL.open(path, save_marks=False) as log:
        log.save(None, [Entry(4)])
        assert log.packed == bool(frames(segments(path)[-1])[-1].ends_save) == choice


def test_plain_entries_can_be_read_with_a_subclass(path):
    class Mine(Entry):
        pass

    with wal.WAL.create(path, packed=True) as log:
        log.save(None, [Entry(1, b"a"), Entry(2)])
    assert read(path, registry=wal.RecordRegistry(entry=Mine)).entries == [Mine(1, b"a"), Mine(2)]


@pytest.mark.parametrize("choice", [False, True], ids=["truncated", "packed"])
@pytest.mark.parametrize("save_marks", [False, True])
def test_a_reader_of_five_record_types_refuses_the_log_without_repairing_it(path, choice, save_marks, monkeypatch):
    with wal.WAL.create(path, packed=choice, save_marks=save_marks) as log:
        log.save(None, [Entry(1), Entry(2)])
        log.truncate_before(1 if choice else 2)
    remove_footer(segments(path)[-1])
    known = {start: kind for start, kind in layout.FRAME_KINDS.items() if kind[0] <= SNAPSHOT}
    monkeypatch.setattr(decoder, "FRAME_KINDS", known)
    monkeypatch.setattr(decoder, "unpacker", lambda _: None)
    before = tree(path)
    for call in wal.read_wal, read, lambda path: wal.repair(path, force=True):
        with pytest.raises(wal.CorruptionError, match="head"):
            call(path)
    assert tree(path) == before
