"""
``WAL`` and ``read_wal``: a log of the application's ``records``, with a single writer.

* Writing: ``wal`` has ``marshal`` validate a save against the log's ``state``, and passes it to a ``backend``, which is
  ``local`` for a directory. A ``truncation`` or a ``restart`` is a save, too.
* Recovery: ``read_wal`` has ``opening`` lock the log, and ``replay`` apply its records in ``runs`` and ``index`` them.
* Reading: ``entries`` and ``lazy`` use that index, while ``reader`` and ``follower`` also stream the records.
"""
