"""
The four kinds of log behind ``Events``: values or records, in a directory or a store.

Of the rest of ``_machine``, this may import only ``events`` and ``reducer``.
"""
