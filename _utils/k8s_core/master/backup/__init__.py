"""Backup sets, and restoring from them."""
