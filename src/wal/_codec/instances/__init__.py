"""What does this instance hold? Its parts, its cycles, how it differs from another, and words for that."""
