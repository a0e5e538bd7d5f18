"""From segments to the entries that count, and their index. Start with ``opening``."""
