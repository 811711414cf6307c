"""Holds the code that runs on the salt-master. It never imports from ``machine``."""
