"""The backend for a log in a store, with one writer at a time."""
