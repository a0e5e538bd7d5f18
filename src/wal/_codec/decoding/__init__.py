"""How is an instance built? What msgspec cannot build alone, and the shortcuts for many records."""
