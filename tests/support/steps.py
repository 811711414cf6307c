"""Executes single steps of the master, without the engine."""

from dataclasses import replace
from types import SimpleNamespace

from k8s_core.master.engine import loop
from k8s_core.master.engine.reporter import Observer
from k8s_core.master.engine.step import Run
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.minions.transport import Transport
from k8s_core.model.runs.request import Request, Workflow


class Steps:
    """The steps share one ``run``, as those of a workflow do. Their results have the form that ``Minion.state`` returns."""

    def __init__(self, opts):
        self.run = Run(Request(Workflow.DEPLOY), {}, Declaration(opts), Transport(opts))

    def attempt(self, step, config, test=False):
        """Execute a step. ``config`` needs only the keys that it reads."""
        self.run.request, self.run.config = replace(self.run.request, test=test), config
        with self.run.cleanup:
            return _as_state(step.attempt(self.run))

    def execute(self, phases, config):
        """Execute phases, and return the result of the first step that fails, or else of the last step."""
        self.run.request, self.run.config, self.run.results = replace(self.run.request, test=False), config, []
        with self.run.cleanup:
            loop.execute(phases, self.run, Observer())
        return _as_state(next((result for result in self.run.results if not result.passed), self.run.results[-1]))


def _as_state(result):
    return SimpleNamespace(**{"warnings": [], "pending": None, **result.as_state("")})
