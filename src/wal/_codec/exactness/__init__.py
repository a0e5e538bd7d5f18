"""Will this value come back unchanged? The checks of a save, and the reasons for a refusal."""
