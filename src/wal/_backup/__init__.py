"""Copying a log, and the steps that ``replication`` and ``salvaging`` share with that. These modules import neither."""
