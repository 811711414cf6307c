"""What a run does to nodes: installation, update, credentials, labels, reboot and removal, and their phases."""
