"""
From the pillar to the configuration of a node or of the cluster. ``resolve`` and all that it calls do no I/O.

``resolve`` is the way through: ``normalise`` reads the keys that ``sections`` declares, ``merge`` lays them over the defaults,
``consistency`` compares keys with each other, and ``components``, ``certificates`` and ``downloads`` are what comes out.
"""
