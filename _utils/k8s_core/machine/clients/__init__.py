"""This package lets a machine reach its components, the other controllers, etcd and the master."""
