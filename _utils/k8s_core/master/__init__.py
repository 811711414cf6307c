"""What runs on the salt-master. It never imports from ``node``."""
