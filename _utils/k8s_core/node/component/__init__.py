"""A component that runs: its process, whose data it serves, whether it is well, its binary, and the restart lock."""
