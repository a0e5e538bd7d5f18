"""
The log itself: ``WAL``, ``read_wal``, the ``Storage`` protocol and snapshots. It imports no package above it.

* ``segment`` has the bytes of one file, and ``engine`` a directory of them, with the group commit.
* ``records`` has the types that applications subclass, and their registry.
* Writing: ``wal`` has ``save`` turn the caller's objects into records, and the ``backend`` write them, which is
  ``local`` for a directory. A ``truncation`` or a ``restart`` is a save, too.
* Reading: ``read_wal`` has ``recovery`` lock the log, replay it and index it. ``lookup`` then uses that index.

``docs/architecture.md`` gives an order in which to read it.
"""
