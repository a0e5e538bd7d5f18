"""The implementation of ``wal.aio``."""
