"""Recovery: reading the segments of a log to find its valid entries, and to index them. Start with ``opening``."""
