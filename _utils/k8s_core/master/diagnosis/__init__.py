"""Reports the status of a cluster, repairs it, and writes the support archive."""
