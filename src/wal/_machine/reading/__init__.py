"""``StateReader``, and its feeds of events. This may import all of ``_machine``, none of which imports it."""
