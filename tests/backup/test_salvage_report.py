"""``lost`` lists all that a salvaged log lacks, and nothing that it has, in merged ranges."""

import json
import random
import shutil
from contextlib import suppress
from itertools import pairwise

import pytest

import wal
from support.commands import run
from support.damage import flip_bit, truncate, zero
from support.frames import frames
from support.histories import OPAQUE, REGISTRIES, Opaque, random_history
from support.logs import SMALL
from wal._backup.salvaging.salvage import UnsalvageableError, salvage_entries_as_values, salvage_values, salvage_wal
from wal._backup.salvaging.scan import LogScan
from wal._values.log import Log


def salvage(path, *options):
    """Return the JSON report, with pairs for its ranges, and the text of a second run."""
    code, output = run("salvage", path, path.with_name("new"), "--json", *options)
    [report] = (json.loads(line) for line in output.splitlines() if line.startswith("{"))
    assert code == 0
    pairs = {key: report[key] and [(each["from"], each["to"]) for each in report[key]] for key in ("saved", "lost")}
    return pairs, run("salvage", path, path.with_name("again"), *options)[1]


def damage(path, *needles):
    for segment in path.glob("*.wal"):
        for needle in needles:
            segment.write_bytes(segment.read_bytes().replace(needle, needle.replace(b"<", b"!")))


def write(path, last, snapshot, registry=REGISTRIES["default"]):
    with wal.open_storage(path, registry=registry, retention=None, sync=False)[0] as storage:
        for index in range(1, last + 1):
            storage.save(wal.CommitState(index), [registry.entry(index, b"<%d>" % index)])
            if index == snapshot:
                storage.save_snap(wal.SnapshotData(index, b"state"))


def held(path, registry):
    indexes = []
    with wal.open_storage(path, registry=registry, retention=None, lazy=True, sync=False)[0] as storage:
        for index in range(storage.first_index, storage.last_index + 1):
            with suppress(wal.UnavailableError):  # the index of a snapshot, if nothing else is left
                indexes.append(storage.entry(index).index)
    return indexes


def test_entries_that_a_snapshot_covers_are_lost_too(memory, packed):
    write(memory / "log", 12, snapshot=8)
    damage(memory / "log", b"<5>")
    report, text = salvage(memory / "log")
    assert report == {"saved": [(6, 12)], "lost": [(1, 5)]}
    assert "lost   1 to 5\nsaved  6 to 12\n" in text and "Left out 4 intact entries because" in text
    assert held(memory / "new", None) == [*range(6, 13)]


def test_entries_are_lost_on_both_sides(memory, packed):
    write(memory / "log", 12, snapshot=8)
    damage(memory / "log", b"<5>", b"<10>")
    assert salvage(memory / "log")[0] == {"saved": [(6, 9)], "lost": [(1, 5), (10, 12)]}


def test_adjacent_losses_are_one_range(memory, packed):
    write(memory / "log", 12, snapshot=8)
    damage(memory / "log", b"<8>", b"<9>")
    report, text = salvage(memory / "log")
    assert report == {"saved": [], "lost": [(1, 12)]} and "lost   1 to 12\n" in text


def test_an_overwrite_after_the_damage_restores_earlier_indexes(memory, packed):
    with wal.open_storage(memory / "log", replace=True)[0] as storage:
        for step, index in enumerate([1, 2, 3, 4, 5, 6, 3, 4, 5, 6], 1):
            storage.save(None, [wal.Entry(index, b"<%d>" % step)])
        storage.save_state(wal.CommitState(6))
        storage.save_snap(wal.SnapshotData(6, b"state"))
    damage(memory / "log", b"<5>")
    assert salvage(memory / "log")[0] == {"saved": [(3, 6)], "lost": [(1, 2)]}


def test_a_save_that_was_cut_short_is_lost(memory, packed):
    write(memory / "log", 12, snapshot=0)
    [segment] = memory.glob("log/*.wal")
    truncate(segment, segment.read_bytes().index(b"<12>"))
    assert salvage(memory / "log")[0] == {"saved": [(1, 11)], "lost": [(12, 12)]}


@pytest.mark.parametrize(("number", "saved", "lost"), [(0, (4, 12), (1, 3)), (1, (7, 12), (1, 6))])
@pytest.mark.slow(everywhere=True)
def test_an_old_segment_that_was_cut_at_any_frame_loses_its_entries(memory, packed, number, saved, lost):
    with wal.open_storage(memory / "whole", retention=None, sync=False)[0] as storage:
        for index in range(1, 13):
            storage.save(wal.CommitState(index), [wal.Entry(index, b"<%d>" % index)])
            if index in (3, 6, 9):
                storage.save_snap(wal.SnapshotData(index, b"state"))
    segment = sorted(memory.glob("whole/*.wal"))[number]
    for frame in frames(segment):
        path = shutil.copytree(memory / "whole", memory / str(frame.offset) / "log")
        truncate(path / segment.name, frame.offset)
        assert salvage(path)[0] == {"saved": [saved], "lost": [lost]}, frame
        assert held(path.with_name("new"), None) == [*range(saved[0], 13)]
        wal.verify(path.with_name("new"))


def test_the_last_segment_that_was_cut_in_its_head_loses_its_entries(memory, packed):
    write(memory / "log", 12, snapshot=8)
    segment = max(memory.glob("log/*.wal"))
    truncate(segment, frames(segment)[1].offset)
    assert salvage(memory / "log")[0] == {"saved": [(1, 8)], "lost": [(9, 12)]}


def test_lost_is_null_without_the_class_that_knows_the_indexes(memory):
    write(memory / "log", 12, snapshot=0, registry=OPAQUE)
    with wal.open_storage(memory / "log", registry=OPAQUE, replace=True)[0] as storage:
        storage.save(None, [Opaque(13, b"old")])
        storage.save(None, [Opaque(13, b"new")])
        storage.save_snap(wal.SnapshotData(12, b"state"))
    damage(memory / "log", b"<5>")
    report, text = salvage(memory / "log")
    assert report == {"saved": None, "lost": None}
    assert "which indexes are lost is unknown" in text and "ends at the damage" not in text


def test_counted_entries_are_not_confirmed_by_the_index_of_a_lost_save(memory):
    with wal.WAL.create(memory / "log", registry=OPAQUE, replace=True, segment_bytes=SMALL) as log:
        for index, size in (1, 1), (1, 1), (2, SMALL), (3, 1):
            log.save(None, [Opaque(index, b"x" * size)])
    _, newest = sorted(memory.glob("log/*.wal"))
    newest.unlink()
    assert salvage(memory / "log")[0] == {"saved": None, "lost": None}


@pytest.mark.parametrize("kind", ["values", "entries"])
def test_lost_is_null_if_nothing_shows_where_the_log_ended(memory, kind):
    if kind == "values":
        with wal.open(memory / "log") as log:
            for index in range(1, 6):
                log.append(b"<%d>" % index)
    else:
        write(memory / "log", 5, snapshot=0)
    damage(memory / "log", b"<4>", b"<5>")
    (memory / "log" / ("tail" if kind == "values" else "live")).unlink()
    report, text = salvage(memory / "log", "--as-values")
    assert report == {"saved": [(1, 3)], "lost": None} and "which indexes are lost is unknown" in text


def damaged_copies(path, chance):
    """Yield copies of a log with one or two faults, each with an empty directory to salvage it into."""
    segments, copy, new = wal.inspect(path).segments, path.with_name("damaged"), path.with_name("new")
    for attempt in range(6):
        shutil.copytree(path, copy)
        for segment in chance.sample(segments, min(1 + attempt // 4, len(segments))):
            file, luck = copy / segment.path.name, chance.random()
            at = chance.randrange(chance.choice([80, segment.bytes, segment.bytes])) % segment.bytes
            if luck < 0.55:
                flip_bit(file, 8 * at)
            elif luck < 0.8:
                zero(file, at, min(at + 512, segment.bytes))
            elif luck < 0.9 or segment is segments[0]:  # without its first segment, a log looks trimmed
                truncate(file, at)
            else:
                file.unlink()
        new.mkdir()
        yield copy, new
        shutil.rmtree(copy)
        shutil.rmtree(new)


def check_report(result, old, new):
    """Compare a report with the indexes that the two logs hold. Return whether it lists what is lost."""
    if result.saved is not None:
        assert {index for run in (*result.saved, result.stale) for index in run} == {*new}
        assert result.count == len(new)
    if result.lost is None:
        return False
    lost = {index for run in result.lost for index in run}
    assert all(result.lost) and all(a.stop < b.start for a, b in pairwise(result.lost))
    assert {*old} - {*new} <= lost
    assert lost & {*new} <= {*result.stale}
    return True


@pytest.mark.slow
@pytest.mark.parametrize("classes", REGISTRIES)
def test_the_report_on_entries_agrees_with_the_new_log(memory, packed, classes, effort):
    registry, known = REGISTRIES[classes], 0
    for seed in range(effort(quick=2, full=20, deep=50)):
        chance, path = random.Random(seed), memory / str(seed) / "log"
        options = {"registry": registry, "retention": None, "segment_bytes": SMALL, "sync": False}
        with wal.open_storage(path, replace=seed % 2 == 0, **options)[0] as storage:
            for _ in random_history(storage, seed, chance.randint(10, 50)):
                pass
            old = range(storage.first_index, storage.last_index + 1)
        for damaged, new in damaged_copies(path, chance):
            as_values = chance.random() < 0.25
            rescue = salvage_entries_as_values if as_values else salvage_wal
            try:
                result = rescue(LogScan(damaged), new, chance.choice([None, registry]))
            except UnsalvageableError:
                continue
            known += check_report(result, old, values(new) if as_values else held(new, registry))
    assert known


def values(path):
    with wal.open(path, "r") as log:
        return dict(iter(log))


def test_the_report_on_values_agrees_with_the_new_log(memory, effort):
    known = 0
    for seed in range(effort(quick=2, full=20, deep=100)):
        chance, path = random.Random(seed), memory / str(seed) / "log"
        with Log(path, None, segment_bytes=SMALL, sync=False) as log:
            for _ in range(chance.randint(10, 40)):
                log.extend([b"v" * 200] * chance.randint(1, 3))
                if chance.random() < 0.05:
                    log.trim(chance.randint(log.first_index, log.last_index + 1))
        for damaged, new in damaged_copies(path, chance):
            if (scan := LogScan(damaged)).kind:
                known += check_report(salvage_values(scan, new), values(path), values(new))
    assert known
