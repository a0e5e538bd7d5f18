"""
One module per store, each implementing the protocol in ``_remote.store``.

To add one, export it from ``wal.stores``, and give it a scheme in ``_arguments.locations`` and ``_remote.urls``.
"""
