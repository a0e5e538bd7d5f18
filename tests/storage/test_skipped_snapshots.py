"""Opening logs the damaged snapshots that it skips, in a store as in a directory."""

import pytest

import wal


def logged_damage(caplog):
    return [record for record in caplog.records if getattr(record, "wal_event", None) == "damaged_snapshot"]


@pytest.mark.one_quick_case
@pytest.mark.parametrize("lazy", [False, True])
@pytest.mark.parametrize("damaged", [0, 1, 2])
def test_a_storage_logs_each_skipped_snapshot_once(location, caplog, damaged, lazy):
    with location()[0] as storage:
        for index in 1, 2, 3:
            storage.save(None, [wal.Entry(index)])
            storage.save_snap(wal.SnapshotData(index, b"state"))
            if index > 3 - damaged:
                location.damage_newest_snapshot()
    caplog.clear()

    recovered = location.recover(lazy=lazy)

    assert len(recovered.skipped) == damaged
    assert [(str(record.wal_path), record.wal_offset) for record in logged_damage(caplog)] == [
        (str(error.path), error.offset) for error in recovered.skipped
    ]


def open_counter(place, version):
    return wal.StateMachine(place, lambda count, _: count + 1, 0, registry=wal.RecordRegistry(), version=version)


@pytest.mark.parametrize(
    ("versions", "damaged"),
    [
        pytest.param([1, 1], 1, id="falls back"),
        pytest.param([2, 1], 1, id="falls back to another version"),
        pytest.param([1, 2], 0, id="is rolled back"),
    ],
)
def test_a_machine_in_a_store_logs_the_skipped_snapshot_once(tmp_path, caplog, versions, damaged):
    for version in versions:
        with open_counter(tmp_path.as_uri(), version) as machine:
            machine.update(wal.Entry(wal.NEXT))
            machine.snapshot()
    sorted(tmp_path.glob("snapshots/[0-9]*"))[damaged].write_bytes(b"damaged")

    with open_counter(tmp_path.as_uri(), version=1) as machine:
        assert machine.state == 2
        assert len(logged_damage(caplog)) == 1


def test_a_rebuild_does_not_take_released_snapshots_for_damage(tmp_path, caplog):
    with open_counter(tmp_path.as_uri(), version=1) as machine:
        for _ in range(4):
            machine.update(wal.Entry(wal.NEXT))
            machine.snapshot()
    with open_counter(tmp_path.as_uri(), version=2) as machine:
        assert machine.state == 4
    assert logged_damage(caplog) == []


def snapshot_three_versions(directory):
    for version in 1, 2, 3:
        with open_counter(directory.as_uri(), version) as machine:
            machine.update(wal.Entry(wal.NEXT))
            machine.snapshot()


@pytest.mark.parametrize("damage", [lambda data: data[:-5], lambda data: data + b"\n", lambda data: b"?" * len(data)])
def test_a_damaged_end_of_an_old_snapshot_does_not_pass_for_a_missing_part(tmp_path, caplog, damage):
    snapshot_three_versions(tmp_path)
    oldest = min(tmp_path.glob("snapshots/[0-9]*"))
    oldest.write_bytes(damage(oldest.read_bytes()))

    with open_counter(tmp_path.as_uri(), version=1) as machine:
        assert machine.state == 3
    assert len(logged_damage(caplog)) == 1


@pytest.mark.parametrize(
    ("damaged", "is_missing", "is_logged"),
    [
        pytest.param(0, True, False, id="the oldest may be half deleted"),
        pytest.param(0, False, True, id="no deletion explains a changed part"),
        pytest.param(1, True, True, id="the second newest is never released"),
        pytest.param(2, True, True, id="the newest is never released"),
    ],
)
def test_only_a_missing_part_of_an_old_snapshot_is_not_logged(
    tmp_path, caplog, monkeypatch, damaged, is_missing, is_logged
):
    monkeypatch.setattr("wal._storage.remote.snapshots.PART_BYTES", 16)
    snapshot_three_versions(tmp_path)
    first_parts = [file for file in sorted(tmp_path.glob("snapshots/[0-9]*")) if int(file.name) % 2**16 == 1]
    if is_missing:
        first_parts[damaged].unlink()
    else:
        first_parts[damaged].write_bytes(b"damaged")

    with open_counter(tmp_path.as_uri(), version=1) as machine:
        assert machine.state == 3
    assert len(logged_damage(caplog)) == is_logged
