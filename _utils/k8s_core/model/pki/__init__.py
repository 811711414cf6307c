"""Certificates and keys as text."""
