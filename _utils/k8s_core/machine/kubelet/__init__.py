"""A node with a kubelet: its files, its machine, and one change from the restart to the rollback."""
