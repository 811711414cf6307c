"""Lists the steps of phases without executing them."""

import collections

from k8s_core.master.engine import loop
from k8s_core.master.engine.reporter import Observer


def steps_of(phases, run):
    """Return the steps that these phases yield if no step changes the run."""
    return [*loop._pull(collections.deque(phases), run, Observer())]
