"""Take one safeguard out of the library. If the simulator then finds no violation, it has become blind."""

from dataclasses import replace

from wal._machine.reading.remote_feeds import _RemoteFeed
from wal._remote.floors import Floors
from wal._remote.requests import RepeatedRequests
from wal._remote.stores.bucket import ObjectSeries
from wal._remote.trimming import Trimming
from wal._remote.values import StoredCursor
from wal._values.remote.position import RemotePosition
from wal._values.remote.position_series import Positions
from wal._values.remote.versions import Versions


def create_floor_late(trimming, number, create_floor=Trimming._create_floor):
    if trimming.done >= number:  # the objects below it are already deleted
        create_floor(trimming, number)


def list_floors_as_a_reader(floors, start, list_floors=Floors._list):
    floors._takes_over = False
    return list_floors(floors, start)


def continue_with_any_owner(feed, found, continues=_RemoteFeed._continues):
    return continues(feed, found if found.fence else replace(found, owner=feed._witness.owner))


def continue_with_any_fence(feed, found, continues=_RemoteFeed._continues):
    return found.number == feed._witness.number + 1 if found.fence else continues(feed, found)


SAFEGUARDS = {
    "floors": (Floors, "create", lambda *_: False),
    "floors-first": (Trimming, "_create_floor", create_floor_late),
    "opener-listing": (Floors, "_list", list_floors_as_a_reader),
    "permanent-fences": (Trimming, "_find_fences", lambda _: {1}),
    "cursor-check": (StoredCursor, "_check_end", lambda _: None),
    "consumer-fences": (Positions, "next_fences", lambda _, number, data: (0,)),
    "consumer-listing": (RemotePosition, "_is_fence_effective", lambda _: True),
    "registry-listing": (Versions, "may_be_deleted", lambda *_: False),
    "confirmed-listings": (RepeatedRequests, "confirmed_numbers", RepeatedRequests.numbers),
    "ends": (ObjectSeries, "create_end", lambda _: None),
    "witness-owner": (_RemoteFeed, "_continues", continue_with_any_owner),
    "witness-of-fence": (_RemoteFeed, "_continues", continue_with_any_fence),
}
"""For each, the attribute to replace, and its replacement."""
