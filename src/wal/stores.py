# SPDX-License-Identifier: Apache-2.0
"""
Remote stores. Pass one instead of a URL to configure certificates, passwords or timeouts.

::

    store = wal.stores.EtcdStore(["10.0.0.1:2379"], "orders", ca=ca, user="orders", password=password)
    log = wal.open(store)

Transient failures are retried until the store's ``timeout_s`` has passed. TLS failures count as transient, and so do
PostgreSQL login errors in languages other than English. An exception from a credential provider is retried too, unless
it is one that will recur, such as ``KeyError``.

To add a store of your own, implement ``Store`` and ``Series``.
"""

from ._remote.store import Series, Store
from ._remote.stores.bucket import ObjectStore
from ._remote.stores.directory import DirectoryStore
from ._remote.stores.etcd import EtcdStore
from ._remote.stores.memory import MemoryStore
from ._remote.stores.postgres import PostgresStore

__all__ = ["DirectoryStore", "EtcdStore", "MemoryStore", "ObjectStore", "PostgresStore", "Series", "Store"]
