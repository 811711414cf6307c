"""This package handles certificates and keys as text."""
