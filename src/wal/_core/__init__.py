"""
The log itself: ``WAL``, ``read_wal``, the ``Storage`` protocol and snapshots. It is built on ``_segments``.

* ``records`` has the types that applications subclass, and their registry.
* Writing starts in ``wal``. The folder ``save`` turns the caller's objects into records, and a ``backend`` writes them.
  For a directory, that is ``local`` with its ``segment_writer``. A ``truncation`` or a ``restart`` is a save, too.
* Reading starts in ``read_wal``. The folder ``recovery`` replays and indexes the log, and ``lookup`` uses that index.

``docs/architecture.md`` gives an order in which to read it.
"""
