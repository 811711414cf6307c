"""How a controller reaches its components, the other controllers, etcd and the master."""
