"""A directory of segments: group commit, locks, rotation, findings and repair."""
