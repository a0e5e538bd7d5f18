"""``upgrades=`` loads the snapshot of another version through a function."""

import json
import pickle
from dataclasses import dataclass

import pytest

import wal
from support.machines import nothing
from support.shops import Shop, careless, order, shop_after

pytestmark = pytest.mark.usefixtures("small_segments")


@dataclass
class Till:
    mills: int = 0


def ring_up(till, event):
    till.mills += 1000 * event.cents  # unlike the upgrade, so that the tests can tell which one has counted an event


def from_1(old):
    return {"mills": 10 * old["balances"]["ada"]}


def first_version(shops, events=4, later=0, **options):
    with shops(version=1, **options) as shop:
        for _ in range(events):
            shop.update(order())
        shop.snapshot()
        for _ in range(later):
            shop.update(order())


@pytest.mark.one_quick_case
@pytest.mark.parametrize("function", [from_1, lambda old: Till(**from_1(old))], ids=["dict", "state"])
def test_the_snapshot_is_upgraded_and_later_events_get_the_new_apply(shops, function):
    first_version(shops, later=2)
    with shops(ring_up, Till(), version=2, upgrades={1: function}) as till:
        assert till.state == Till(2040)
        with pytest.raises(ZeroDivisionError):
            till.transact(lambda tx: tx.update(order()) / 0)
        assert till.state == Till(2040)
        till.verify()
        with shops.reader(ring_up, Till(), version=2, upgrades={1: function}) as reader:
            assert reader.peek(lambda state: state == till.state)


@pytest.mark.one_quick_case
def test_a_version_can_change_without_the_events_and_then_needs_no_upgrade(shops):
    with shops(version=1, keep_events=False, snapshot_every=5) as shop:
        for _ in range(20):
            shop.update(order(1, "ada" * 300))
            shop.snapshot()
    options = {"version": 2, "keep_events": False}
    if not (shops.is_local and shops.has_records):  # there, the only segment stays
        with pytest.raises(wal.RecordTypeError, match=r"upgrades=\{1: function\}"):
            shops(ring_up, Till(), **options)
    with shops(ring_up, Till(), upgrades={1: lambda old: Till(old["orders"])}, **options) as till:
        till.snapshot()  # although there has been no event
    assert shops.stored(ring_up, Till(), **options) == Till(20)


@pytest.mark.one_quick_case
def test_the_newest_snapshot_counts_after_a_rollback_of_the_program(shops):
    first_version(shops)
    with shops(ring_up, Till(), version=2, upgrades={1: from_1}) as till:
        till.update(order())
        till.snapshot()
    assert shops.stored(ring_up, Till(), version=2, upgrades={1: pytest.fail}) == Till(1040)
    first_version(shops, events=1)
    assert shops.stored(ring_up, Till(), version=2, upgrades={1: from_1}) == Till(60)


def test_without_a_function_for_the_snapshot_the_state_is_rebuilt(shops):
    first_version(shops)
    assert shops.stored(ring_up, Till(), version=3, upgrades={2: pytest.fail}) == Till(4000)


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("function", "reason"),
    [
        (lambda old: old["missing"], "KeyError"),
        (lambda old: None, "has returned None"),
        (lambda old: {"mills": "many"}, "Expected `int`"),
        (lambda old: {"mils": 40}, "mils is not a field"),
    ],
)
def test_an_upgrade_that_fails_changes_nothing(shops, function, reason):
    first_version(shops)
    if shops.is_local:
        files = {file: file.read_bytes() for file in shops.location.glob("*.snap")}
    else:
        running = shops(version=1)
    with pytest.raises(wal.RecordTypeError, match=f"cannot be upgraded from version 1 to 2.*{reason}"):
        shops(ring_up, Till(), version=2, upgrades={1: function})
    if shops.is_local:
        assert files == {file: file.read_bytes() for file in shops.location.glob("*.snap")}
        running = shops(version=1)
    with running:
        assert running.state == shop_after(4)
        assert running.update(order()) == 5


def test_with_a_state_codec_the_function_gets_what_that_decodes(shops):
    def from_shop(old):
        assert isinstance(old, Shop)
        return {"mills": old.orders}

    first_version(shops, state_codec=pickle)
    assert shops.stored(ring_up, Till(), version=2, upgrades={1: from_shop}, state_codec=pickle) == Till(4)


def test_an_upgraded_state_must_suit_its_codec(path):
    with wal.StateMachine(path, nothing, {}, state_codec=json) as machine:
        machine.update(b"")
        machine.snapshot()
    with pytest.raises(wal.RecordTypeError, match="not JSON serializable"):
        wal.StateMachine(path, nothing, {}, state_codec=json, version=1, upgrades={0: lambda old: {"set": {1}}})


async def later(old):
    return old


@pytest.mark.parametrize("upgrades", [from_1, {"1": from_1}, {-1: from_1}, {2: from_1}, {1: None}, {1: later}])
def test_wrong_upgrades_are_refused_before_anything_is_created(path, upgrades):
    with pytest.raises((TypeError, ValueError), match="upgrades"):
        wal.StateMachine(path, careless, Shop(), version=2, upgrades=upgrades)
    assert not path.exists()


def skipped(caplog):
    return [record.getMessage() for record in caplog.records if record.wal_event == "upgrade_skipped"]


def test_an_upgrade_without_a_snapshot_to_convert_is_logged_once_for_each_opening(shops, caplog):
    options = {"version": 2, "upgrades": {1: from_1}}
    shops.stored(ring_up, Till(), **options)
    assert not skipped(caplog)  # there are no events
    with shops(version=1) as shop:
        shop.update(order())
    with shops(ring_up, Till(), **options) as till:
        till.verify()
        assert till.state == Till(1000)
        till.snapshot()
    shops.stored(ring_up, Till(), **options)
    [message] = skipped(caplog)
    assert "there is no snapshot of version 1" in message and "harmless if" in message


def test_a_version_that_was_passed_over_is_named(shops, caplog):
    first_version(shops)
    with shops(ring_up, Till(), version=2, upgrades={1: from_1}) as till:
        till.update(order())
    shops.stored(ring_up, Till(), version=3)
    assert not skipped(caplog)  # an upgrade was used, and then none was given
    shops.stored(ring_up, Till(), version=3, upgrades={2: dict})
    [message] = skipped(caplog)
    assert "no function for the snapshot of version 1" in message


def test_a_rebuild_exposes_an_upgrade_that_disagrees_with_apply(shops):
    first_version(shops)
    with shops(ring_up, Till(), version=2, upgrades={1: from_1}) as till:
        till.verify()
        with pytest.raises(wal.WALError, match=r"Till.mills .* 4000, not as 40\. An upgrade .* corrected .* lost"):
            till.verify(rebuild=True)
        assert till.state == Till(40)
    with shops(ring_up, Till(), version=2, upgrades={1: lambda old: Till(1000 * old["orders"])}) as till:
        till.update(order())
        till.verify(rebuild=True)


def test_a_replaced_owner_cannot_save_a_snapshot(remote_shops):
    first_version(remote_shops)
    options = {"version": 2, "upgrades": {1: from_1}}
    with remote_shops(version=1) as old:
        old.update(order())
        with remote_shops(ring_up, Till(), **options) as till:
            with pytest.raises(wal.FencedError):
                old.snapshot()
            assert till.state == Till(1040)
    assert remote_shops.stored(ring_up, Till(), **options) == Till(1040)
