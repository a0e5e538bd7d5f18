# SPDX-License-Identifier: Apache-2.0
"""Deprecated: use ``wal.open_storage`` and ``wal.open_reader`` with an ``etcd://`` URL."""

from wal import RemoteStorage as EtcdStorage

from ._compat.cluster import EtcdFollower, SnapshotStore, follow, open_storage

__all__ = ["EtcdFollower", "EtcdStorage", "SnapshotStore", "follow", "open_storage"]
