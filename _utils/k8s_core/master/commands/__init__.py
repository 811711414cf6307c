"""This package holds the entry points of the engine: runners, states, timers, and commands for several clusters."""
