"""``Queue``: at-least-once job delivery on top of a log."""
