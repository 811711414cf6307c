"""A controller's part in a backup or a restore."""
