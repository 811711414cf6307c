"""
Renderers that Salt loads in place of its own while the formula compiles a pillar.

They find ``pillar_files.CURRENT`` by its name. An import could give another copy of that module: a template can load an
execution module, which renews the core.
"""
