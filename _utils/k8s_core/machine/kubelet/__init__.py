"""This package manages a node: its files, its machine, and one change from the restart to the rollback."""
