# SPDX-License-Identifier: Apache-2.0
"""Select a local directory or a store from a location. A store's client library is imported on first use."""

from __future__ import annotations

import os
from pathlib import Path
from urllib.parse import quote, urlencode

from .._locations import URL, check_not_a_store, is_url, local_path, parse_url
from .store import Store


def resolve(location: str | os.PathLike[str] | Store, argument: str = "path") -> Path | Store:
    """Return the directory or the store that a location names, whatever it contains."""
    if isinstance(location, (str, os.PathLike)):
        return open_store(location, argument) if is_url(location) else local_path(location, argument)
    if not hasattr(location, "series"):
        kind = type(location).__name__
        raise TypeError(f"{argument} must be a directory, a URL, or a store from wal.stores, not {kind}")
    return location


def locate(location: str | os.PathLike[str] | Store) -> Path | Store:
    """Resolve the location of a log that is about to be opened. Refuse the plain path of a ``file://`` store."""
    resolved = resolve(location)
    if isinstance(resolved, Path):
        check_not_a_store(resolved)
    return resolved


def open_store(location: str | os.PathLike[str] | Store, argument: str = "store") -> Store:
    """
    Return the store at a URL, or ``location`` itself if it is a store.

    Raises:
        ValueError: It is a local path or an invalid URL.
        ModuleNotFoundError: The store's client library is not installed.
    """
    if isinstance(location, str) and is_url(location):
        return _new_store(parse_url(location, argument))
    if isinstance(location, (str, os.PathLike)):
        raise ValueError(
            f"invalid {argument}: {location} is not a URL. For a store in that directory, write"
            f" {local_path(location, argument).as_uri()}. To read a local log, use WALReader"
        )
    if not hasattr(location, "series"):
        raise TypeError(f"{argument} must be a URL or a store from wal.stores, not {type(location).__name__}")
    return location


def _new_store(url: URL) -> Store:
    address = f"{url.scheme}://{url.authority}{url.path}"
    match url.scheme:
        case "file":
            from .stores.directory import DirectoryStore

            return DirectoryStore(url.name)
        case "etcd":
            from .stores.etcd import EtcdStore

            return EtcdStore([host.strip() for host in url.authority.split(",")], url.name)
        case "postgresql":
            from .stores.postgres import PostgresStore

            return PostgresStore(f"{address}?{urlencode(url.options, quote_via=quote)}", url.name)
        case _:
            from .stores.bucket import ObjectStore

            return ObjectStore(address)
