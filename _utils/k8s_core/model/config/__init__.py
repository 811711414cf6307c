"""
From the pillar to the configuration of a node or of the cluster. ``resolve`` and all that it calls do no I/O.

``pillar`` loads, ``resolve`` is the way through: ``merge`` lays the pillar over the defaults by the table in ``schema``,
``consistency`` compares keys with each other, and ``components``, ``certificates`` and ``downloads`` are what comes out.
"""
