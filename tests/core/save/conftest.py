from support.every_log import kind, place  # noqa: F401  # fixtures
