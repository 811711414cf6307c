"""This package turns the pillar, whose keys ``sections`` declares, into a configuration. ``resolve`` is its entry point."""
