"""Backups: copy, replicate, restore and salvage a log."""
