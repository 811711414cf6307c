"""Spares the Salt processes of tests/salted work that has nothing to do with the formula. Python imports this at its start."""

import functools
import gc
import importlib.metadata
import sys

# Salt reads the metadata of all installed packages twice a second, and the tests' environment has many.
importlib.metadata.entry_points = functools.cache(importlib.metadata.entry_points)

if any(word.endswith("cli_salt_minion.py") for word in sys.orig_argv):
    import salt.client.ssh  # noqa: F401 (each job would import it for saltutil, after the fork)

    gc.freeze()  # a collection in a job would copy all these pages
