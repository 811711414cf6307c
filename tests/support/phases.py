"""Lists the steps of phases without executing them."""

import collections

from k8s_core.master.engine import loop
from k8s_core.master.engine.reporter import Observer
from k8s_core.model.runs.result import Result


def steps_of(phases, run):
    """Return the steps that these phases yield if each step passes, and changes nothing in the run."""
    run.results.append(Result())
    return [*loop._pull(collections.deque(phases), run, Observer())]
