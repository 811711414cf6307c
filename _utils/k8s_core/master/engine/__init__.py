"""Defines steps, executes them in a loop, and keeps track of progress and unfinished operations."""
