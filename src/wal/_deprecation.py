# SPDX-License-Identifier: Apache-2.0
"""
The only link from the library to ``_compat``, which has the adapters for deprecated names and old formats.

The tables here recognize a deprecated use. The adapter is then imported by name, so other programs never load it. The
packages above the core decorate their classes and functions with ``legacy``. The core must not depend on deprecated
names, so its classes and functions are decorated at the end of this module instead.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Sequence
from functools import wraps
from importlib import import_module
from inspect import iscoroutinefunction
from types import GenericAlias, ModuleType
from typing import Any, NamedTuple, TypeVar, cast

from ._core.engine.observer import SnapshotSave
from ._core.protocol import Storage
from ._core.read_wal import OpenedLog, read_wal
from ._core.records import RecordRegistry
from ._core.recovery.replay import LogContents
from ._core.snapshots import Snapshotter
from ._core.wal import WAL
from ._errors import OperationalError, StoreRefusedError, UsageError
from ._warnings import warn_caller

_T = TypeVar("_T", bound=Callable[..., Any])


class LegacyFormatError(StoreRefusedError):
    """A store has no log in the current format, but it is not empty."""

    def __init__(self, store: str) -> None:
        super().__init__(
            f"{store} holds data in an earlier format. Import an archive with wal.restore(), or an etcd log with"
            " wal.open_storage(), whose storage.path is the location for readers. For anything else, use a new location"
        )


class _Call(NamedTuple):
    """
    Which calls of a function are deprecated: those that pass one of ``keywords``, or for which ``matches`` is true.

    They are redirected to ``adapter(function, *args, **kwargs)``.
    """

    adapter: str
    keywords: tuple[str, ...] = ()
    matches: Callable[[tuple[Any, ...], dict[str, Any]], bool] = lambda args, kwargs: False
    importer: str = ""
    """Called as ``importer(error, *args, **kwargs)`` after a ``LegacyFormatError``."""


class _Member:
    """
    Deprecated.

    :meta private:
    """

    # Not a property, which would stop programs from setting an attribute of the same name.

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, cls: type | None = None) -> Any:
        if instance is None:
            return self
        member, advice = _MEMBERS[self._name]
        if member is None:
            raise AttributeError(f"{self._name} is not supported; {advice}")
        warn(self._name, advice)
        return _resolve(member).__get__(instance)


def has_legacy_callbacks(observer: object) -> bool:
    return any(callable(getattr(type(observer), name, None)) for name in ("synced", "cut"))


def _has_legacy_values(args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
    return has_legacy_callbacks(kwargs.get("observer")) or hasattr(type(kwargs.get("retention")), "archived")


def _has_positional_marker(args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
    return len(args) == 3 and isinstance(args[2], args[0].registry.snapshot)


def _lacks_worker(args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
    return len(args) + len(kwargs.keys() & {"worker", "log"}) == 2


_OPTIONS = ("segment_size", "zero_ahead_bytes", "slow_sync_s", "index_entries", "max_pending_bytes")
_OPEN = _Call("options.open_log", _OPTIONS, _has_legacy_values)
_SAVE_SNAP = _Call("options.save_snap", matches=_has_positional_marker)

_FUNCTIONS = {
    "read_wal": _OPEN,
    "open_storage": _OPEN._replace(importer="cluster.open_imported"),
    "restore": _Call("", importer="archive.restore_imported"),
    "purge": _Call("retention.purge", ("keep", "archived")),
    "repair": _Call("inspection.repair", ("confirm", "progress")),
    "verify": _Call("inspection.verify", ("snapshot", "registry"), lambda args, _: len(args) > 1),
}
_METHODS = {
    "WAL": {"create": _OPEN, "open": _OPEN},
    "AsyncWAL": {"create": _OPEN, "__init__": _Call("options.wrap_log", matches=_lacks_worker)},
    "FileStorage": {"save_snap": _SAVE_SNAP},
    "RemoteStorage": {"save_snap": _SAVE_SNAP},
    "Snapshotter": {"save": _Call("snapshots.save", ("replace",))},
}
_CONSTRUCTORS = {"Retention": _Call("retention.new", ("segments", "archived"), lambda args, _: len(args) > 2)}

_OWN_FILES = "store the database in a SnapshotData, or manage the file yourself"
_MEMBERS: dict[str, tuple[str | property | None, str]] = {
    "AsyncFollower.stop": ("names.stop", "use close()"),
    "FileStorage.log": (property(lambda storage: storage), "a FileStorage is a WAL"),
    "Follower.stop": (property(lambda follower: follower.close), "use close()"),
    "LogReport.last_index": ("names.last_index", "use WALReader.last_index"),
    "RawRecord.length": (property(lambda record: record.end - record.offset), "use end - offset"),
    "RemoteStorage.epoch": (None, "catch wal.FencedError to detect a takeover"),
    "Retention.archived": (property(lambda _: None), "use wal.Replicator"),
    "Retention.segments": (property(lambda _: 0), "keep more snapshots instead"),
    "SimulatedDisk.allocate": (None, "extend the file with truncate()"),
    "SnapshotSave.database": (property(lambda event: event.path.suffix == ".db"), "check the path"),
    "Snapshotter.db_path": ("snapshots.db_path", _OWN_FILES),
    "Snapshotter.fs": (property(lambda snapshotter: snapshotter._fs), "keep your own reference"),
    "Snapshotter.load_newest_available": ("snapshots.load_newest_available", "use load(indexes)"),
    "Snapshotter.names": ("snapshots.names", "use indexes()"),
    "Snapshotter.release": ("snapshots.release", "use remove_before()"),
    "Snapshotter.release_dbs": ("snapshots.release_dbs", _OWN_FILES),
    "Snapshotter.save_db_from": ("snapshots.save_db_from", _OWN_FILES),
    "Snapshotter.set_aside": ("snapshots.set_aside", "load() skips damaged snapshots"),
    "Snapshotter.sweep": ("snapshots.sweep", "use remove_temporary_files()"),
    "WAL.has_state": ("names.has_state", "use state"),
    "WAL.read_all": ("names.read_all", "use wal.read_wal()"),
    "WAL.replay": ("names.replay", "iterate over a wal.WALReader"),
}
_ON_HOT_PATHS = ("WAL", "FileStorage", "Follower", "AsyncFollower", "RawRecord")
"""``__getattr__`` keeps members out of ``dir`` and ``help``, but slows every lookup. These classes get descriptors."""

_RENAMED = {
    "wal.CRCMismatchError": "CorruptionError",
    "wal.ClusterUnavailableError": "StoreUnavailableError",
    "wal.GroupCommit": "Commit",
    "wal.IndexGapError": "CorruptionError",
    "wal.MetadataConflictError": "CorruptionError",
    "wal.NoSnapshotError": "SnapshotNotFoundError",
    "wal.QuotaExceededError": "StoreRefusedError",
    "wal.ReadWAL": "OpenedLog",
    "wal.RequestTooLargeError": "EntryTooLargeError",
    "wal.SegmentCut": "Rotation",
    "wal.SegmentGapError": "CorruptionError",
    "wal.SnapshotOutOfDateError": "IndexOrderError",
    "wal.SnapshotTooLargeError": "EntryTooLargeError",
    "wal.UnknownRecordError": "CorruptionError",
    "wal.aio.AsyncReadWAL": "AsyncOpenedLog",
}
_ADAPTED = {
    "wal.LogSurvey": ("inspection.LogSurvey", "use wal.LogReport"),
    "wal.NotReadError": ("names.NotReadError", "it is never raised"),
    "wal.RepairPlan": ("inspection.RepairPlan", "use wal.RepairReport"),
    "wal.SegmentSurvey": ("inspection.SegmentSurvey", "use wal.SegmentReport"),
    "wal.VerifyReport": ("inspection.VerifyReport", "use wal.LogReport"),
    "wal.WALEnvironmentError": (OperationalError, "use wal.WALError"),
    "wal.WALUsageError": (UsageError, "use wal.WALError"),
    "wal.__compiled__": (False, "wal is pure Python"),
    "wal.crc_backend": ("names.crc_backend", "the fastest implementation is selected automatically"),
    "wal.plan_repair": ("inspection.plan_repair", "use wal.repair(dry_run=True)"),
    "wal.raw_records": ("inspection.raw_records", "use wal.salvage()"),
    "wal.survey": ("inspection.survey", "use wal.inspect()"),
}
_FLAGS = {
    "bench": "--seconds --writes",
    "dump": "--etcd --keep-going --raw --records --type",
    "follow": "--etcd --from --records",
    "repair": "--etcd --yes -n -y",
    "restore": "--dry-run --etcd --index --json --records -n",
    "verify": "--etcd --raw --records",
}


def legacy(target: _T) -> _T:
    """Give a public class or function the deprecated arguments and attributes that the tables list for its name."""
    name = target.__name__
    if not isinstance(target, type):
        return cast(_T, _wrap(target, _FUNCTIONS[name]))
    cls: Any = target
    if hasattr(cls, "__parameters__"):
        _ignore_surplus_type_arguments(cls, len(cls.__parameters__))
    for method, call in _METHODS.get(name, {}).items():
        setattr(cls, method, _wrap(vars(cls).get(method) or getattr(cls, method), call))
    if name in _CONSTRUCTORS:
        new = wraps(cls.__init__)(lambda cls, *args, **kwargs: object.__new__(cls))
        cls.__new__ = _wrap(staticmethod(new), _CONSTRUCTORS[name])
    members = {key.partition(".")[2]: _Member(key) for key in _MEMBERS if key.startswith(f"{name}.")}
    if name in _ON_HOT_PATHS:
        for attribute, member in members.items():
            setattr(cls, attribute, member)
    elif members:

        def __getattr__(self: object, attribute: str) -> Any:
            if attribute in members:
                return members[attribute].__get__(self)
            return object.__getattribute__(self, attribute)

        cls.__getattr__ = __getattr__
    return cast(_T, cls)


def legacy_name(module: str, name: str) -> Any:
    """The last step of a module's ``__getattr__``: return a deprecated name, or raise ``AttributeError``."""
    old = f"{module}.{name}"
    if old in _RENAMED:
        value, advice = getattr(sys.modules[module], _RENAMED[old]), f"use {module}.{_RENAMED[old]}"
    elif old in _ADAPTED:
        value, advice = _ADAPTED[old]
    else:
        raise AttributeError(f"module {module!r} has no attribute {name!r}")
    warn(old, advice)
    return _resolve(value)


def run_legacy_command(arguments: Sequence[str]) -> int | None:
    """Run a command line that the parser rejected, if it has a deprecated form. Return the exit code, or ``None``."""
    command, *rest = arguments or [""]
    has_flag = any(word.partition("=")[0] in _FLAGS.get(command, "").split() for word in rest)
    names_archive = command == "restore" and any(
        os.path.isdir(os.path.join(path, part)) for path in rest[:1] for part in ("manifest", "merged", "claims")
    )
    has_options = any(word.startswith("--") and word != "--" for word in rest)
    if command in ("archive", "stat") or has_flag or (names_archive and not has_options):
        return int(_resolve("commands.run")(arguments))
    return None


def old_replicas() -> Any:
    """Return the module that reads replicas in the old format."""
    return _adapters("old_replica")


def warn(old: str, advice: str) -> None:
    """Issue a ``DeprecationWarning``, attributed to the first caller outside this package."""
    warn_caller(f"{old} is deprecated; {advice}", DeprecationWarning, skipped=["wal"])


def _ignore_surplus_type_arguments(owner: Any, count: int) -> None:
    """Keep annotations such as ``WAL[Entry, State, Marker]`` valid at run time."""
    subscript = getattr(owner.__class_getitem__, "__func__", GenericAlias)

    def __class_getitem__(cls: type, arguments: Any) -> Any:
        if cls is owner and not count:
            return GenericAlias(cls, arguments)
        if cls is owner and isinstance(arguments, tuple) and len(arguments) <= 3:
            arguments = arguments[:count]
        return subscript(cls, arguments)

    owner.__class_getitem__ = classmethod(__class_getitem__)


def _resolve(value: object) -> Any:
    """Return a value from the tables. Text such as ``"inspection.survey"`` stands for that adapter in ``_compat``."""
    if not isinstance(value, str):
        return value
    module, _, name = value.partition(".")
    return getattr(_adapters(module), name)


def _adapters(module: str) -> ModuleType:
    return import_module(f"wal._compat.{module}")


def _wrap(function: Any, call: _Call) -> Any:
    if isinstance(function, classmethod | staticmethod):
        return type(function)(_wrap(function.__func__, call))

    @wraps(function)
    def dispatch(*args: Any, **kwargs: Any) -> Any:
        try:
            if kwargs.keys() & call.keywords or call.matches(args, kwargs):
                return _resolve(call.adapter)(function, *args, **kwargs)
            return function(*args, **kwargs)
        except LegacyFormatError as error:
            if not call.importer:
                raise
            refusal = error
        return _resolve(call.importer)(refusal, *args, **kwargs)

    @wraps(function)
    async def dispatch_async(*args: Any, **kwargs: Any) -> Any:
        return await dispatch(*args, **kwargs)

    return dispatch_async if iscoroutinefunction(function) else dispatch


# Each is replaced in its own module, as a decorator would do it, because that is where pickle looks for a function.
for _target in Storage, WAL, OpenedLog, LogContents, RecordRegistry, Snapshotter, SnapshotSave, read_wal:
    setattr(sys.modules[_target.__module__], _target.__name__, legacy(_target))
