"""How is it written and read? The bytes of a record, and the shortcuts for many records."""
