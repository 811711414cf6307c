"""etcd as etcd tells it: its members, their data, and snapshots."""
