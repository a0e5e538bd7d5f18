"""A directory of segments: group commit, locks, creating and removing segments, judging a log, and repair."""
