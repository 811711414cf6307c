"""
This package turns the pillar into the configuration of a controller or of the cluster.

``resolve`` is the entry point, and does no I/O. It calls ``normalise`` to parse the keys that ``sections`` declares, ``merge`` to
merge them over the defaults, and ``consistency`` to compare them with each other. ``components``, ``certificates`` and
``downloads`` then build the result.
"""
