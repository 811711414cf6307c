"""Builds and stores the record of a run, and renders it as text and HTML."""
