"""Stores what the master needs to remember about a cluster between runs."""
