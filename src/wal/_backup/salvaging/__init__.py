"""Saving the intact data of a damaged log. This may import ``_backup`` itself, but not ``replication``."""
