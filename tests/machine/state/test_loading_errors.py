"""An error in loading a state names the real cause, and a next step that can work."""

import json

import pytest

import wal
from support.shops import Shops, careful, order


class Texts:
    """A state codec whose ``decode`` can be made to fail."""

    error = None

    def encode(self, state):
        return json.dumps(state).encode()

    def decode(self, data):
        if self.error is not None and data != b"[]":
            raise self.error
        return json.loads(data)


def note(amounts, event):
    amounts.append(event.cents)


def save_snapshots(shop, count):
    for _ in range(count):
        shop.update(order())
        shop.snapshot()


@pytest.mark.one_quick_case
@pytest.mark.usefixtures("small_segments")
@pytest.mark.parametrize("keep_events", [True, False])
def test_a_rebuild_is_advised_only_if_it_works(shops, keep_events):
    codec = Texts()
    with shops(note, [], state_codec=codec, keep_events=keep_events) as shop:
        for _ in range(4):
            shop.update(order(account="a" * 5000))
            shop.snapshot()
    codec.error = ValueError("another format")
    with pytest.raises(wal.RecordTypeError, match="another format") as raised:
        shops(note, [], state_codec=codec)
    assert ("To rebuild the state from the events" in str(raised.value)) == keep_events
    assert ("Old events were removed" in str(raised.value)) != keep_events
    if keep_events:
        assert shops.stored(note, [], state_codec=codec, version=1) == [1] * 4


def damage_an_old_event(shops, **options):
    """Keep every event, and damage one that lies between two snapshots."""
    with shops(note, [], **options) as shop:
        save_snapshots(shop, 1)
        shop.update(order(account="damage this"))
        shop.snapshot()
        save_snapshots(shop, 2)
    shops.flip(b"damage this")


def test_a_new_version_does_not_call_damaged_events_removed(shops):
    damage_an_old_event(shops)
    if shops.has_records and shops.is_local:
        error, message = wal.RecordTypeError, "for version 1, because earlier events were removed or are damaged"
    else:
        error, message = wal.CorruptionError, "damaged|checksum"
    with pytest.raises(error, match=message):
        shops(note, [], version=1)


@pytest.mark.parametrize("place", ["directory", "store"])
def test_an_unreadable_snapshot_does_not_call_damaged_events_removed(memory, place):
    shops, codec = Shops("blocking", "records", place, memory / "log"), Texts()
    damage_an_old_event(shops, state_codec=codec)
    codec.error = ValueError("another format")
    with pytest.raises(wal.RecordTypeError, match=r"another format.*Old events were removed or are damaged"):
        shops(note, [], state_codec=codec)


def test_a_replay_without_snapshots_does_not_call_damaged_events_removed(memory):
    shops = Shops("blocking", "records", "directory", memory / "log")
    damage_an_old_event(shops)
    with shops(note, []) as shop:
        shops.remove_snapshots()
        with pytest.raises(wal.SnapshotNotFoundError, match="the first entries were removed or are damaged"):
            shop.verify()


@pytest.mark.one_quick_case
@pytest.mark.parametrize("is_wrapped", [False, True])
@pytest.mark.parametrize("options", [{}, {"version": 1, "upgrades": {0: list}}], ids=["same", "upgrade"])
def test_a_lack_of_memory_is_not_blamed_on_the_state(shops, options, is_wrapped):
    codec = Texts()
    with shops(note, [], state_codec=codec) as shop:
        save_snapshots(shop, 1)
    codec.error = MemoryError()
    if is_wrapped:
        codec.error = ValueError("cannot decode")
        codec.error.__context__ = MemoryError()
    with pytest.raises(MemoryError):
        shops(note, [], state_codec=codec, **options)


def test_a_replaced_owner_that_replays_after_its_events_were_removed_is_fenced(remote_shops):
    with remote_shops(careful, keep_events=False) as old:
        save_snapshots(old, 3)
        with remote_shops(careful, keep_events=False) as successor:
            save_snapshots(successor, 3)
        with pytest.raises(wal.FencedError):
            old.verify()
