"""These modules set up and examine the real machines of a lab."""
