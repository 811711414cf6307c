"""Members of etcd, and the changes that lead to the declared ones."""
