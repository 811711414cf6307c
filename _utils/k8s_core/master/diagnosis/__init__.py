"""The status of a cluster, its repairs, and the support archive."""
