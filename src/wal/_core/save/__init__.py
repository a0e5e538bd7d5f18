"""From the caller's objects to the records of a save. Start with ``saving``."""
