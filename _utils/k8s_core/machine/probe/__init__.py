"""This package observes machine, components and cluster. Its probes change nothing, and return findings."""
