"""This package asks and changes etcd: its members, their data, and snapshots."""
