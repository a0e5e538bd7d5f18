"""Reading entries by index. Start with ``entries``."""
