"""Takes, tests and restores backups, and extracts objects from them."""
