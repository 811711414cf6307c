"""This package defines the kinds of values that a pillar key can have, each with its parser."""
