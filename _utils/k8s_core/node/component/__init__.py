"""A component that runs: its process, whose data it serves, whether it is well, its binary, and the turn to restart it."""
