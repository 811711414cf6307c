"""
Single steps, outside the engine. The states and functions that the orchestrations of release 0.2.0 were made of call these, so a
site's own orchestration can still use them. They take no run lock and leave no record.
"""

import contextlib
from collections.abc import Iterable, Iterator, Mapping, MutableMapping
from dataclasses import replace
from typing import Any, cast

from k8s_core.master import engine
from k8s_core.master.declaration import Declaration
from k8s_core.master.step import Run, Step
from k8s_core.master.transport import Transport
from k8s_core.model.config.rows import Config
from k8s_core.model.request import Request, Workflow
from k8s_core.model.result import Result

KEY = "k8s_standalone_run"


class Standalone:
    """``opts`` and ``context`` are the loader's. The context keeps what earlier states of the same state run have found."""

    def __init__(self, opts: Mapping[str, Any], context: MutableMapping[str, Any]) -> None:
        self._opts, self._context = opts, context

    @contextlib.contextmanager
    def run(self, config: Mapping[str, Any], test: bool | None = None) -> Iterator[Run]:
        """``config`` needs only the keys that the step reads."""
        opts = self._opts
        request = Request(Workflow.DEPLOY, test=bool(opts.get("test") if test is None else test))
        run = self._context.get(KEY) or Run(request, cast(Config, config), Declaration(opts), Transport(opts))
        self._context[KEY], run.request, run.config = run, request, cast(Config, config)
        with contextlib.closing(run.transport), run.cleanup:
            yield run

    def state(self, name: str, step: Step, config: Mapping[str, Any]) -> dict[str, Any]:
        with self.run(config) as run:
            return step.attempt(run).as_state(name)

    def states(self, name: str, steps: Iterable[Step], config: Mapping[str, Any]) -> dict[str, Any]:
        """Execute several steps as one state. Its result is that of the first that fails, or else of the last."""
        results = _Results()
        with self.run(config) as run:
            engine.execute(steps, run, results)
        last = next((result for result in results if not result.passed), results[-1])
        return replace(last, warnings=[warning for result in results for warning in result.warnings]).as_state(name)


class _Results(list[Result]):
    """An observer for the engine."""

    def started(self, step: Step) -> None:
        pass

    def ended(self, step: Step, result: Result) -> None:
        self.append(result)

    def skipped(self, steps: Iterable[Step]) -> None:
        pass

    def advise(self, warnings: Iterable[str]) -> None:
        pass
