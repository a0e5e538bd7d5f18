"""``WAL`` and ``read_wal``: record types, their registry, replay and readers."""
