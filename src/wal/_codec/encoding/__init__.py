"""How is it written? The bytes of a record, and the calls of msgspec and pydantic that write and parse them."""
