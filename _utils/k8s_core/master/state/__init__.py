"""What the master remembers of a cluster between runs."""
