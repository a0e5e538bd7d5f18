"""Examining a log of any kind without opening it: ``inspect``, ``verify``, ``repair`` and ``salvage``."""
