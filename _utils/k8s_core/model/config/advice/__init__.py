"""This package finds the settings that are allowed, but seldom intended."""
