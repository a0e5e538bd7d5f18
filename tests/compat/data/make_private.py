"""
Print ``private.json`` for the installed release: a pickle of each private class that a program can be handed.

Such an object can end up in a state or a value. Add each new class of that kind here.
"""

import json
import pickle
import pkgutil
from importlib import import_module
from pathlib import Path

import wal

DAMAGE = Path("a"), 8, "why"
ARGUMENTS = {
    "_Key": ({"row": 1},),  # in the plain data for an upgrade
    "FrozenKey": ({"row": 1},),  # likewise
    "_SerializerCodec": (json.dumps, json.loads),  # in a reader
    # Errors that callers receive as instances of public classes, or as the cause of one.
    "CutRecordError": DAMAGE,
    "DamagedPositionError": DAMAGE,
    "DamagedSnapshotError": DAMAGE,
    "LostJobsError": DAMAGE,
    "LostSavesError": DAMAGE,
    "LostSnapshotError": DAMAGE,
    "NeedsReplicaError": (Path("a"), "why"),
    "SplitSaveError": (7, "why"),
    "MemberError": ("why",),
    "StateChangedError": ("why",),
    "LegacyFormatError": ("why",),
    "UnsalvageableError": ("why",),
    "WrongResultError": ("why",),
    "_GapError": ("why",),
}

values = {"_Next": wal.NEXT} if hasattr(wal, "NEXT") else {}
for found in pkgutil.walk_packages(wal.__path__, "wal."):
    if not found.name.endswith(("__main__", "win32", "windows")):
        members = vars(import_module(found.name))
        values |= {name: members[name](*arguments) for name, arguments in ARGUMENTS.items() if name in members}
print(json.dumps({name: pickle.dumps(values[name], 4).hex() for name in sorted(values)}, indent=1))
