"""Storing, loading and comparing a state. This knows no log, and imports nothing else of ``_machine``."""
