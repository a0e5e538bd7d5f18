"""How is a refusal worded? The part at fault, its place without its contents, and the way out."""
