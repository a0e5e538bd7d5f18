"""Remote stores: their protocol, its implementations, and a fenced log of immutable objects."""
