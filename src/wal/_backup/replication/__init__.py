"""Replicating a log to a store, and restoring it. This may import ``_backup`` itself, but not ``salvaging``."""
