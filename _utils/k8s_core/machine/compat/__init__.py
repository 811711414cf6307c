"""This package keeps the execution modules of release 0.1.0 working: it converts their arguments and results."""
