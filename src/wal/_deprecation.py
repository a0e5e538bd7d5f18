# SPDX-License-Identifier: Apache-2.0
"""
The only link from the library to ``_compat``, which adapts the API of commit 1920e17.

The tables here recognize a deprecated use. The adapter is then imported by name, so other programs never load it.
"""

from __future__ import annotations

import os
import sys
import warnings
from collections.abc import Callable, Sequence
from functools import partial, wraps
from importlib import import_module
from inspect import iscoroutinefunction
from types import GenericAlias
from typing import Any, NamedTuple, TypeVar, cast

from ._errors import StoreRefusedError

_T = TypeVar("_T", bound=Callable[..., Any])


class LegacyFormatError(StoreRefusedError):
    """A store has no log in the current format, but it is not empty."""

    def __init__(self, store: str) -> None:
        super().__init__(
            f"{store} holds data in an earlier format. Import an archive with wal.restore(), or an etcd log with"
            " wal.open_storage(), whose storage.path is the location for readers. For anything else, use a new location"
        )


class _Call(NamedTuple):
    """Selects the calls that go to ``adapter(function, *args, **kwargs)``."""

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

    def __init__(self, owner: str, name: str) -> None:
        self._get = partial(_member, owner, name)

    def __get__(self, instance: object, cls: type | None = None) -> Any:
        return self if instance is None else self._get(instance)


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

# These go through ``__getattr__``, which keeps them out of ``dir`` and ``help``.
_ATTRIBUTES = {
    "LogReport": "last_index",
    "RemoteStorage": "epoch",
    "Retention": "archived segments",
    "SimulatedDisk": "allocate",
    "SnapshotSave": "database",
    "Snapshotter": "db_path fs load_newest_available names release release_dbs save_db_from set_aside sweep",
}
# These are descriptors, because ``__getattr__`` slows every attribute lookup and the classes are on hot paths.
_PROPERTIES = {
    "WAL": "has_state read_all replay",
    "FileStorage": "log",
    "Follower": "stop",
    "AsyncFollower": "stop",
    "RawRecord": "length",
}
_MODULE_NAMES = {
    "wal": """
        CRCMismatchError ClusterUnavailableError GroupCommit IndexGapError LogSurvey MetadataConflictError
        NoSnapshotError NotReadError QuotaExceededError ReadWAL RepairPlan RequestTooLargeError SegmentCut
        SegmentGapError SegmentSurvey SnapshotOutOfDateError SnapshotTooLargeError UnknownRecordError VerifyReport
        WALEnvironmentError WALUsageError __compiled__ crc_backend plan_repair raw_records survey
    """,
    "wal.aio": "AsyncReadWAL",
}
_FLAGS = {
    "bench": "--seconds --writes",
    "dump": "--etcd --keep-going --raw --records --type",
    "follow": "--etcd --from --records",
    "repair": "--etcd --yes -n -y",
    "restore": "--dry-run --etcd --index --json --records -n",
    "verify": "--etcd --raw --records",
}

_MOVED_MODULES = {
    "wal": "_doors",
    "wal._aio": "opening reader",
    "wal._doors": "jobs",
    "wal._log": "inspection observer opening reader records repair replay",
    "wal._storage": "opening protocol",
    "wal._storage.remote": "reader",
}


class _MovedModuleFinder:
    """Finds the modules that pickles of earlier releases name. Python asks it only after a normal import has failed."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> Any:
        package, _, module = name.rpartition(".")
        return _adapter("pickles.stand_in")(name) if module in _MOVED_MODULES.get(package, "").split() else None


sys.meta_path.append(_MovedModuleFinder())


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
    for attribute in _PROPERTIES.get(name, "").split():
        setattr(cls, attribute, _Member(name, attribute))
    if name in _ATTRIBUTES:

        def __getattr__(self: object, attribute: str) -> Any:
            if attribute in _ATTRIBUTES[name].split():
                return _member(name, attribute, self)
            return object.__getattribute__(self, attribute)

        cls.__getattr__ = __getattr__
    return cast(_T, cls)


def legacy_name(module: str, name: str) -> Any:
    """The last step of a module's ``__getattr__``: return a deprecated name, or raise ``AttributeError``."""
    if name not in _MODULE_NAMES[module].split():
        raise AttributeError(f"module {module!r} has no attribute {name!r}")
    return _adapter("names.lookup")(module, name)


def run_legacy_command(arguments: Sequence[str]) -> int | None:
    """Run a command line that the current parser rejected. Return the exit code, or ``None`` if it is just wrong."""
    command, *rest = arguments or [""]
    has_flag = any(word.partition("=")[0] in _FLAGS.get(command, "").split() for word in rest)
    names_archive = command == "restore" and any(
        os.path.isdir(os.path.join(path, part)) for path in rest[:1] for part in ("manifest", "merged", "claims")
    )
    has_options = any(word.startswith("--") and word != "--" for word in rest)
    if command in ("archive", "stat") or has_flag or (names_archive and not has_options):
        return int(_adapter("cli.main")(arguments))
    return None


def old_replicas() -> Any:
    """Return the module for replicas that versions 0.1 and 0.2 wrote."""
    return import_module("wal._compat.old_replica")


def warn(old: str, advice: str) -> None:
    """Issue a ``DeprecationWarning``, attributed to the first caller outside this package."""
    frame, level = sys._getframe(), 1
    while frame.f_back and frame.f_globals.get("__name__", "").partition(".")[0] == "wal":
        frame, level = frame.f_back, level + 1
    warnings.warn(f"{old} is deprecated; {advice}", DeprecationWarning, stacklevel=level)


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


def _adapter(name: str) -> Any:
    module, _, function = name.partition(".")
    return getattr(import_module(f"wal._compat.{module}"), function)


def _member(owner: str, name: str, instance: object) -> Any:
    return _adapter("members.lookup")(owner, name, instance)


def _wrap(function: Any, call: _Call) -> Any:
    if isinstance(function, classmethod | staticmethod):
        return type(function)(_wrap(function.__func__, call))

    @wraps(function)
    def dispatch(*args: Any, **kwargs: Any) -> Any:
        try:
            if kwargs.keys() & call.keywords or call.matches(args, kwargs):
                return _adapter(call.adapter)(function, *args, **kwargs)
            return function(*args, **kwargs)
        except LegacyFormatError as error:
            if not call.importer:
                raise
            refusal = error
        return _adapter(call.importer)(refusal, *args, **kwargs)

    @wraps(function)
    async def dispatch_async(*args: Any, **kwargs: Any) -> Any:
        return await dispatch(*args, **kwargs)

    return dispatch_async if iscoroutinefunction(function) else dispatch
