"""Observations of machine, components and cluster. They change nothing, and return findings."""
