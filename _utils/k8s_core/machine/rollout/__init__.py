"""How a node gets from the declaration to a good generation."""
