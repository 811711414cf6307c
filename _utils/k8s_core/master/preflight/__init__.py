"""This package has the master's checks that can refuse a workflow before its first disruptive step."""
