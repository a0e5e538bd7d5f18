"""Reading and following a log without writing it."""
