"""``wal.open``: ``Log`` and ``Consumer``, over a local and a remote backend."""
