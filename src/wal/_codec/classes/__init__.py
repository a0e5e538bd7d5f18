"""What is this class? Its library, its fields and their types, and the name under which it is stored."""
