"""Renderers that Salt loads in place of its own while the formula compiles a pillar. See ``system/pillar_files.py``."""
