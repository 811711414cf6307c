"""This package has small helpers for time, text, addresses and paths, and the Salt job that has called the core."""
