"""
``StateReader``, and the feeds that bring it the events of a log that it does not own.

This may import the modules of ``_machine`` and its other folders. None of them imports this one.
"""
