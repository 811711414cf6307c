"""This package takes a controller from the declaration to a good generation."""
