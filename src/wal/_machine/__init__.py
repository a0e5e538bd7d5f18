"""``StateMachine``: an in-memory object that is rebuilt from a snapshot and a log of events."""
