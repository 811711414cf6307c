"""Keeps the execution modules of release 0.1.0 working: converts their arguments and results to and from those of the core."""
