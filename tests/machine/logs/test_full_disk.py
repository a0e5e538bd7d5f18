"""A machine that has kept its events until the disk was full frees it with ``keep_events=False``."""

from __future__ import annotations

import errno
from contextlib import suppress
from pathlib import Path

import pytest

import wal
from support.logs import Disk
from support.shops import Shops, order
from support.volumes import MIB, Ext4, Memory, why_not

pytestmark = pytest.mark.usefixtures("small_segments")

LONG = "a" * 2000
"""Two events with this account fill a segment."""


def count(shop, event):
    shop.orders += 1


def fill(shops: Shops, snapshots: dict[int, int], last: int) -> None:
    """Save events up to ``last``, and snapshots at these indexes with these versions. Keep every file."""
    kept: dict[Path, bytes] = {}
    for stop, version in [*snapshots.items(), (last, None)]:
        with shops(count, version=version or 0, fs=Disk()) as shop:
            for _ in range(stop - shop.state.orders):
                shop.update(order(1, LONG))
            if version is not None:
                shop.snapshot()
        kept |= {file: file.read_bytes() for file in shops.location.glob("*.snap")}
    for file, data in kept.items():
        file.write_bytes(data)


def first_event(shop) -> int:
    return next(iter(shop.events()))[0]


def snapshot_indexes(shops: Shops) -> list[int]:
    return sorted(int(file.stem, 16) for file in shops.location.glob("*.snap"))


def fail_snapshot(shop, disk: Disk, code: int = errno.ENOSPC) -> None:
    disk.fail("create", error=code, persistent=True)
    with pytest.raises(OSError, match=rf"Errno {code}\]"):
        shop.snapshot()


@pytest.mark.one_quick_case
@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT], ids=["ENOSPC", "EDQUOT"])
def test_a_snapshot_without_space_removes_what_the_older_snapshot_covers(local_shops, code):
    fill(local_shops, {3: 0, 6: 0, 9: 0}, 10)
    with local_shops(count, keep_events=False, fs=(disk := Disk())) as shop:
        assert first_event(shop) == 1
        fail_snapshot(shop, disk, code)
        assert 1 < first_event(shop) <= 7
    assert snapshot_indexes(local_shops) == [6, 9]
    max(local_shops.location.glob("*.snap")).write_bytes(b"damaged")
    assert local_shops.stored(count).orders == 10


def test_an_automatic_snapshot_without_space_removes_it_too(local_shops, caplog):
    fill(local_shops, {3: 0, 6: 0, 9: 0}, 10)
    with local_shops(count, keep_events=False, snapshot_every=2, fs=(disk := Disk())) as shop:
        disk.fail("create", error=errno.ENOSPC, persistent=True)
        assert shop.update(order()) == 11
    assert "snapshot_failed" in [record.wal_event for record in caplog.records]
    with local_shops(count) as shop:
        assert 1 < first_event(shop) <= 7
        assert shop.state.orders == 11


def test_a_disk_that_was_full_right_after_a_snapshot_is_freed_without_another_event(local_shops):
    fill(local_shops, {3: 0, 6: 0, 9: 0}, 9)
    with local_shops(count, keep_events=False, fs=(disk := Disk())) as shop:
        disk.fail("create", error=errno.ENOSPC, persistent=True)
        shop.snapshot()
        assert 1 < first_event(shop) <= 7
    assert snapshot_indexes(local_shops) == [6, 9]


@pytest.mark.slow
@pytest.mark.parametrize("unusable", ["damaged", "of another version"])
def test_a_snapshot_that_a_restart_cannot_use_is_not_counted(local_shops, unusable):
    fill(local_shops, {3: 0, 6: 0, 8: int(unusable != "damaged"), 9: 0}, 10)
    if unusable == "damaged":
        (local_shops.location / f"{8:016x}.snap").write_bytes(b"damaged")
    with local_shops(count, keep_events=False, fs=(disk := Disk())) as shop:
        fail_snapshot(shop, disk)
        assert 1 < first_event(shop) <= 7
    assert snapshot_indexes(local_shops) == [6, 8, 9]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("older_version", "keep_events", "code"),
    [(0, True, errno.ENOSPC), (0, False, errno.EIO), (1, False, errno.ENOSPC)],
    ids=["events are kept", "another error", "one snapshot of this version"],
)
def test_no_other_failed_snapshot_removes_anything(local_shops, older_version, keep_events, code):
    fill(local_shops, {3: older_version, 6: older_version, 9: 0}, 10)
    with local_shops(count, keep_events=keep_events, fs=(disk := Disk())) as shop:
        fail_snapshot(shop, disk, code)
        assert first_event(shop) == 1
    assert snapshot_indexes(local_shops) == [3, 6, 9]


@pytest.mark.slow
def test_a_failed_removal_does_not_hide_that_the_disk_is_full(local_shops, caplog):
    fill(local_shops, {3: 0, 6: 0, 9: 0}, 10)
    with local_shops(count, keep_events=False, fs=(disk := Disk())) as shop:
        disk.fail("unlink", number=2, error=errno.EPERM, persistent=True)  # the first is for a temporary file
        fail_snapshot(shop, disk)
    assert "not_removed" in [record.wal_event for record in caplog.records]


@pytest.mark.slow
@pytest.mark.skipif(bool(why_not()), reason=f"needs to mount file systems: {why_not()}")
@pytest.mark.parametrize("kind", [Ext4, Memory])
def test_a_machine_frees_a_real_volume_that_it_has_filled(local_shops, tmp_path, kind):
    with kind(tmp_path / "volume", 2 * MIB) as volume:
        local_shops.location, acknowledged = volume.path / "log", 0
        with suppress(wal.WALFailedError), local_shops(count, snapshot_every=20) as shop:
            while True:
                acknowledged = shop.update(order(1, LONG))
        volume.fill()
        for _ in range(2):  # if the snapshot fits, but its marker does not, the first attempt stops the log
            with local_shops(count, keep_events=False) as shop, suppress(OSError, wal.WALFailedError):
                shop.snapshot()
        with local_shops(count, snapshot_every=20, keep_events=False) as shop:
            before = shop.state.orders
            assert before >= acknowledged
            for _ in range(100):
                shop.update(order(1, LONG))
        assert local_shops.stored(count).orders == before + 100
