"""A directory of segments: group commit, rotation, recovery, repair and inspection."""
