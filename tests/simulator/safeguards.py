"""Take one safeguard out of the library. If the simulator then finds no violation, it has become blind."""

from wal._remote.floors import Floors
from wal._remote.trimming import Trimming
from wal._remote.values import StoredCursor
from wal._values.remote.position import RemotePosition
from wal._values.remote.position_series import Positions
from wal._values.remote.versions import Versions

SAFEGUARDS = {
    "floors": (Floors, "create", lambda *_: False),
    "permanent-fences": (Trimming, "_find_fences", lambda _: {1}),
    "cursor-check": (StoredCursor, "_check_end", lambda _: None),
    "consumer-fences": (Positions, "next_fences", lambda _, number, data: (0,)),
    "consumer-listing": (RemotePosition, "_is_fence_effective", lambda _: True),
    "registry-listing": (Versions, "may_be_deleted", lambda *_: False),
}
"""For each, the attribute to replace, and its replacement."""
