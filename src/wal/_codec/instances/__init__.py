"""Does this instance have a cycle, and how does it differ from another? Also the words for such a fault."""
