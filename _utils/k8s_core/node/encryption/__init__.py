"""Encryption at rest: what etcd holds."""
