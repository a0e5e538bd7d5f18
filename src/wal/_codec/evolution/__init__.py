"""Has the class changed since? The checks of a stored record against today's class, and its upgrades."""
