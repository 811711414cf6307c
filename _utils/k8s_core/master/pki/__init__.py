"""Manages the CAs, keys and certificates on the master, and their rotation."""
