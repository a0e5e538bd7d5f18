"""A machine whose directory was deleted or moved leaves alone the new log at that path."""

from __future__ import annotations

from contextlib import suppress

import pytest

import wal
from support.directories import saves_do_not_notice, take_away  # noqa: F401  # a fixture
from support.logs import Disk, tree
from support.shops import Shop, Shops, order

pytestmark = pytest.mark.posix("Windows cannot delete or move the directory of an open log")


def replace_log(shops: Shops, how: str = "deleted") -> dict[str, bytes | None]:
    """Start another log, with snapshots at 1 and 2, and return its files."""
    take_away(shops.location, how)
    with shops(snapshot_every=1, fs=Disk()) as new:
        new.update(order(7, "bob"))
        new.update(order(7, "bob"))
    return tree(shops.location)


@pytest.mark.one_quick_case
@pytest.mark.parametrize("how", ["deleted", "moved"])
@pytest.mark.parametrize("is_idle", [False, True], ids=["busy", "idle"])
def test_a_snapshot_does_not_land_in_a_new_log(local_shops, how, is_idle):
    with local_shops(keep_events=False, fs=Disk()) as old:
        old.update(order())
        old.update(order())
        if is_idle:
            old.snapshot()
        files = replace_log(local_shops, how)
        with pytest.raises(wal.WALFailedError, match="moved, replaced, or deleted"):
            old.snapshot()
        with pytest.raises(wal.WALFailedError, match="moved, replaced, or deleted"):
            old.update(order())
    assert tree(local_shops.location) == files
    assert local_shops.stored() == Shop(2, {"bob": 14})


def test_an_automatic_snapshot_does_not_land_in_a_new_log(local_shops):
    with local_shops(snapshot_every=2, keep_events=False, fs=Disk()) as old:
        old.update(order())
        files = replace_log(local_shops)
        old.update(order())
    assert tree(local_shops.location) == files


def test_a_snapshot_does_not_bring_back_a_deleted_directory(local_shops):
    with local_shops(fs=Disk()) as old:
        old.update(order())
        take_away(local_shops.location, "deleted")
        with pytest.raises(wal.WALFailedError):
            old.snapshot()
    assert not local_shops.location.exists()


def test_a_refusal_does_not_load_the_state_of_a_new_log(local_shops):
    with local_shops(fs=Disk()) as old:
        old.update(order())
        old.update(order())
        replace_log(local_shops)
        with suppress(ValueError):
            old.update(order(-1))  # after a refusal, the state is compared with the log
        with pytest.raises(wal.WALFailedError):
            old.snapshot()
        with pytest.raises(wal.WALFailedError):
            assert old.state
