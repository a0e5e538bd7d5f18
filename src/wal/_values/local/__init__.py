"""The backend for a log in a directory, shared by any number of processes."""
